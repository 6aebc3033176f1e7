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

// presenceLimit limits one call at PathPresence.
const presenceLimit = time.Second

// Register mounts the call at PathPresence.
func (s *Switcher) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathPresence, rpc.AmongServers, func(context.Context, string, cluster.Empty) (cluster.Empty, error) { return cluster.Empty{}, nil })
}

// isStaying returns false if a member has begun an announced stop or reboot. A mere restart of its agent counts as staying.
func (s *Switcher) isStaying(node string) bool {
	m, _ := s.cluster.Member(node)
	absence := s.cluster.ExcusedAbsence(m)
	return !absence.Begun || !absence.OutlastsRestart()
}

// agentRestarts reports whether this agent is stopping only to be started again.
func (s *Switcher) agentRestarts(ctx context.Context) bool {
	return s.host.Restarting != nil && s.host.Restarting(ctx)
}

// otherCandidates lists the other candidates that gossip counts as alive.
func (s *Switcher) otherCandidates() []string {
	return s.cluster.Standbys(cluster.View{Holder: s.node})
}

// anyAnswers calls all nodes at once, and reports whether one of them has taken the call.
func (s *Switcher) anyAnswers(ctx context.Context, nodes []string) bool {
	ctx, cancel := context.WithTimeout(ctx, presenceLimit)
	defer cancel()
	var answered atomic.Bool
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			if s.cluster.Port.PostJSON(ctx, n, PathPresence, cluster.Empty{}, &cluster.Empty{}) == nil {
				answered.Store(true)
			}
		})
	}
	wg.Wait()
	return answered.Load()
}

// reasonNotToWait returns why this host, whose control plane has stopped, need not wait until its term is released;
// "" = it should wait. waited is how long the hand-over has taken so far.
func (s *Switcher) reasonNotToWait(ctx context.Context, term uint64, waited time.Duration) string {
	if s.drain.Parked(term) {
		return "the master is parked"
	}
	// Wait for the drain of a switchover: it has a time limit, and keeps a standby that lacks data from being promoted.
	// Also wait, up to one lease, while an agent that has just started looks for the other members.
	if s.drain.HoldsTerm(term) || (!s.cluster.Pool.Ready() && waited < s.cluster.Config.LeaseTTL) {
		return ""
	}
	standbys := s.otherCandidates()
	if !slices.ContainsFunc(standbys, s.isStaying) && !s.anyAnswers(ctx, standbys) {
		return "no standby is left"
	}
	// Gossip is slow to declare members dead when most of them are gone, so the check above can miss that case.
	if s.drain.Overdue(term) && s.cluster.Quorum.Leader() == "" {
		return "there is no arbiter to take it"
	}
	return ""
}
