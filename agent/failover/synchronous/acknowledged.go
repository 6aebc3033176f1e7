package synchronous

import (
	"context"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// recordAcknowledged passes on how far the gate has acknowledged the lasting writes: to the standbys with their next rows,
// and to tellVoters. The caller holds the lock.
func (g *Guard) recordAcknowledged() {
	g.host.Source.SetAnswered(g.machine.Answered())
	revision, urgent := g.machine.Acknowledged()
	latest := readiness.Acknowledged{Term: g.duty.Term, Revision: uint64(revision)}
	// A storer need not have a revision that is only an upper limit, and would wait for it in vain.
	if revision == 0 || latest == g.acknowledged || !g.host.Source.IsLasting(revision) {
		return
	}
	g.acknowledged = latest
	wait.Wake(g.acknowledgedMore)
	if urgent {
		wait.Wake(g.acknowledgedUrgently)
	}
}

// tellVoters tells the voters that do not store the lasting writes how far those go (L6), until ctx ends. It tells the
// first write after a quiet time at once.
func (g *Guard) tellVoters(ctx context.Context) {
	told := map[string]readiness.Acknowledged{}
	for wait.On(ctx, g.acknowledgedMore) {
		if !g.tellOnce(ctx, told) {
			wait.Wake(g.acknowledgedMore)
		}
		wait.For(ctx, lease.StoreWithin)
		wait.ForOr(ctx, lease.TellInterval-lease.StoreWithin, g.acknowledgedUrgently)
	}
}

// tellOnce tells the newest acknowledged write to the voters that lack it, and notes that in told. It reports whether all
// that are alive have stored it.
func (g *Guard) tellOnce(ctx context.Context, told map[string]readiness.Acknowledged) (complete bool) {
	g.mu.Lock()
	latest := g.acknowledged
	serves := g.duty.Runs && g.duty.Term == latest.Term
	storers := g.machine.Storers()
	g.mu.Unlock()
	voters := slices.DeleteFunc(g.cluster.VoterNames(), func(node string) bool {
		member, _ := g.cluster.Member(node)
		return !serves || node == g.cluster.Config.Node || slices.Contains(storers, node) || told[node] == latest || member.Status != gossip.Alive
	})
	errs := make([]error, len(voters))
	var calls sync.WaitGroup
	for i, node := range voters {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, tellTimeout)
			defer cancel()
			errs[i] = g.cluster.Port.PostJSON(ctx, node, readiness.PathAcknowledged, latest, &cluster.Empty{})
		})
	}
	calls.Wait()
	complete = true
	for i, node := range voters {
		if errs[i] != nil {
			g.cluster.Log.Debug("a voter has not stored how far the writes go", "node", node, "err", errs[i])
			complete = false
			continue
		}
		told[node] = latest
	}
	return complete
}

// tellTimeout limits the wait for a voter's disk.
const tellTimeout = 2 * time.Second
