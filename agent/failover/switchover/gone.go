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
// up, or when it has said goodbye and no longer answers.

// PathPresence is the call with which a candidate says goodbye, or finds out whether another still answers.
const PathPresence = "/v1/switchover/presence"

type presence struct {
	Ends bool `json:"ends"` // the caller's agent ends, and does not start again at once
}

const (
	// presenceLimit limits one such call.
	presenceLimit = time.Second
	// goodbyeLasts is how long a goodbye counts. By then gossip knows, or the member is back.
	goodbyeLasts = time.Minute
)

// goodbyes holds when each candidate said goodbye last.
type goodbyes struct {
	mu sync.Mutex
	at map[string]time.Time
}

func (g *goodbyes) note(node string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.at == nil {
		g.at = map[string]time.Time{}
	}
	g.at[node] = time.Now()
}

// fromAll reports whether each of the nodes has said goodbye lately.
func (g *goodbyes) fromAll(nodes []string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !slices.ContainsFunc(nodes, func(n string) bool { return time.Since(g.at[n]) > goodbyeLasts })
}

// Register mounts the call.
func (s *Switcher) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathPresence, func(_ context.Context, from string, in presence) (cluster.Empty, error) {
		if in.Ends {
			s.goodbyes.note(from)
		}
		return cluster.Empty{}, nil
	})
}

// SayGoodbye tells the other candidates that this agent ends, unless it only restarts. Any of them may be the
// master by the time it is switched off itself.
func (s *Switcher) SayGoodbye(ctx context.Context) {
	if s.host != nil && !s.restarts(ctx) {
		s.tell(ctx, s.otherCandidates(), presence{Ends: true})
	}
}

func (s *Switcher) restarts(ctx context.Context) bool {
	return s.host.Restarting != nil && s.host.Restarting(ctx)
}

// otherCandidates lists those that are alive for gossip.
func (s *Switcher) otherCandidates() []string {
	return s.cluster.Standbys(cluster.View{Holder: s.node})
}

// tell calls all nodes at once, and reports whether one of them has taken the call.
func (s *Switcher) tell(ctx context.Context, nodes []string, p presence) bool {
	ctx, cancel := context.WithTimeout(ctx, presenceLimit)
	defer cancel()
	var taken atomic.Bool
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			if s.cluster.Port.PostJSON(ctx, n, PathPresence, p, &cluster.Empty{}) == nil {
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
	if standbys := s.otherCandidates(); s.goodbyes.fromAll(standbys) && !s.tell(ctx, standbys, presence{}) {
		return "no standby is left"
	}
	// A host that has lost most of the others doubts its own network, so its gossip takes long to give them up.
	if s.drain.Overdue(term) && s.cluster.Quorum.Leader() == "" {
		return "there is no arbiter to take it"
	}
	return ""
}
