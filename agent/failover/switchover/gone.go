package switchover

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
)

// A master that is being switched off does not wait for members that are gone. Silence alone does not count:
// a standby whose network falters for a moment is worth the wait. A member is gone when gossip has given it
// up, or when it has announced its absence and no longer answers.

// PathPresence is the call with which a candidate finds out whether another still answers.
const PathPresence = "/v1/switchover/presence"

// Presence is the message of that call.
type Presence struct {
	Ends bool `json:"ends"` // the caller's agent stops; older releases announce their absence so
}

const (
	// presenceLimit limits one such call.
	presenceLimit = time.Second
	// goodbyeLasts is how long Ends counts. By then gossip knows, or the member is back.
	goodbyeLasts = time.Minute
)

// Register mounts the call.
func (s *Switcher) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathPresence, func(_ context.Context, from string, in Presence) (cluster.Empty, error) {
		if m, _ := s.cluster.Member(from); in.Ends {
			s.cluster.NoteAbsence(from, m.Tags[cluster.TagProcess], cluster.AgentStops, goodbyeLasts)
		}
		return cluster.Empty{}, nil
	})
}

// stays reports whether a member has not announced that it is going away.
func (s *Switcher) stays(node string) bool {
	m, _ := s.cluster.Member(node)
	a := s.cluster.Excused(m)
	return !a.Begun || !a.Lasting()
}

func (s *Switcher) restarts(ctx context.Context) bool {
	return s.host.Restarting != nil && s.host.Restarting(ctx)
}

// otherCandidates lists those that are alive for gossip.
func (s *Switcher) otherCandidates() []string {
	return s.cluster.Standbys(cluster.View{Holder: s.node})
}

// anyAnswers calls all nodes at once, and reports whether one of them has taken the call.
func (s *Switcher) anyAnswers(ctx context.Context, nodes []string) bool {
	ctx, cancel := context.WithTimeout(ctx, presenceLimit)
	defer cancel()
	var taken atomic.Bool
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			if s.cluster.Port.PostJSON(ctx, n, PathPresence, Presence{}, &cluster.Empty{}) == nil {
				taken.Store(true)
			}
		})
	}
	wg.Wait()
	return taken.Load()
}

// inVain returns why nobody gains if this host, whose control plane has stopped, waits until the term is given
// back; "" = it is worth the wait.
func (s *Switcher) inVain(ctx context.Context, term uint64, waited time.Duration) string {
	if s.drain.Parked(term) {
		return "the master is parked"
	}
	// A switchover ends by itself, and keeps the next term from a standby that lacks data. An agent that has
	// just started needs a moment to find the others.
	if s.drain.HoldsTerm(term) || !s.cluster.Pool.Ready() && waited < s.cluster.Config.LeaseTTL {
		return ""
	}
	if standbys := s.otherCandidates(); !slices.ContainsFunc(standbys, s.stays) && !s.anyAnswers(ctx, standbys) {
		return "no standby is left"
	}
	// A host that has lost most of the others doubts its own network, so its gossip takes long to give them up.
	if s.drain.Overdue(term) && s.cluster.Quorum.Leader() == "" {
		return "there is no arbiter to take it"
	}
	return ""
}
