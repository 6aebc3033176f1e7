package losses

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
)

// PathAcknowledge is the call that acknowledges the losses which a member reports at that moment. The acknowledged term
// in the replicated state is not used for this: it would also cover a loss that is found later, which nobody has seen.
const PathAcknowledge = "/v1/losses/acknowledge"

type acknowledgeReply struct {
	Losses int `json:"losses"`
}

// Register mounts the call at [PathAcknowledge].
func (l *Ledger) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathAcknowledge, rpc.Servers, l.handleAcknowledge)
}

// handleAcknowledge marks all open losses of this host as acknowledged, and returns how many there were.
func (l *Ledger) handleAcknowledge(_ context.Context, from string, _ cluster.Empty) (reply acknowledgeReply, err error) {
	err = l.update(func(all []entry) []entry {
		for i, e := range all {
			if e.isOpen() {
				l.cluster.Log.Info("lost writes are acknowledged", "term", e.Term, "path", e.Path, "from", from)
				all[i].Acknowledged = true
				reply.Losses++
			}
		}
		return all
	})
	return reply, err
}

// AcknowledgeAll acknowledges the losses of all live candidates. It returns clauses to append to the command's answer.
func (l *Ledger) AcknowledgeAll(ctx context.Context) string {
	// An empty View has no master, so Standbys lists all live candidates.
	nodes := slices.DeleteFunc(l.cluster.Standbys(cluster.View{}), l.cluster.Roster().WasRemoved)
	results := make([]string, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			var reply acknowledgeReply
			switch err := l.cluster.Ask(ctx, node, PathAcknowledge, cluster.Empty{}, &reply); {
			case err != nil:
				results[i] = fmt.Sprintf("; %s did not confirm, so repeat this if it reports lost writes (%v)", node, err)
			case reply.Losses > 0:
				results[i] = "; the lost writes on " + node + " are acknowledged, and may be pruned"
			}
		})
	}
	wg.Wait()
	return strings.Join(results, "")
}
