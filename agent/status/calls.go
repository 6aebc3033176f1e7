package status

import (
	"context"
	"sync"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
)

// Paths of the calls between members, besides those in package cluster.
const (
	PathAudit = "/v1/audit"
	PathDay   = "/v1/day"
	PathReach = "/v1/reach"
	PathSeen  = "/v1/seen"
)

// Register mounts the calls in which other members ask about this host.
func (r *Reporter) Register(mux *rpc.Mux) {
	rpc.HandleGuests(mux, cluster.PathSummary, func(ctx context.Context, _ string, _ cluster.Empty) (Summary, error) {
		return r.summarize(ctx), nil
	})
	rpc.HandleGuests(mux, PathSeen, r.timeline.Lines)
	rpc.HandleGuests(mux, PathAudit, r.handleAudit)
	rpc.HandleGuests(mux, cluster.PathHistory, r.handleHistory)
	rpc.HandleGuests(mux, PathReach, r.handleReach)
	rpc.HandleGuests(mux, PathDay, r.handleDay)
}

// eachOther calls ask for all other members that are alive, at the same time, and waits for them.
func (r *Reporter) eachOther(ask func(node string)) {
	var wg sync.WaitGroup
	for _, m := range r.cluster.KnownMembers() {
		if m.Status == gossip.Alive && m.Node != r.node {
			wg.Go(func() { ask(m.Node) })
		}
	}
	wg.Wait()
}
