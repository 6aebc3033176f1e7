// Package rolling lets the agents of a cluster restart one after the other. Packages are often
// upgraded on all boards at once. If two of three voters were away together, the master's lease
// might run out meanwhile, and its control plane would stop although nothing is wrong with it.
//
// An agent that systemd restarts asks the arbiter for its turn, and goes on serving until it has
// it. The arbiter lets one away at a time, and none while a voter is missing that the quorum
// needs then. It remembers no more than that: a new arbiter notices who is away.
//
// The package knows the voters. It touches nothing, and promises nothing: after a while an agent
// restarts without a turn.
package rolling

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Path is the path of the only call.
const Path = "/v1/turn"

// request is what an agent says about its restart.
type request struct {
	What string `json:"what"`
}

const (
	may   = "may-i"     // to the arbiter: may this agent be away?
	back  = "i-am-back" // to the arbiter
	there = "are-you"   // from the arbiter: does this agent stay?
)

type reply struct {
	OK  bool   `json:"ok"`
	Why string `json:"why,omitempty"` // it is not
}

const (
	askPause = 250 * time.Millisecond
	// stuck is how long an agent waits for the same reason. A missing voter that restarts is back
	// by then, even on a slow board.
	stuck = absence
	// unheard is how long it waits for an arbiter: an election takes less.
	unheard = 5 * time.Second
	// diskLimit is how long it waits for a busy card.
	diskLimit = 25 * time.Second
	// waitLimit leaves time to stop within TimeoutStopSec= (45 s).
	waitLimit = 35 * time.Second
)

// Queue is this host's part in it.
type Queue struct {
	cluster    *cluster.Directory
	log        *slog.Logger
	host       *host.Host // nil = this host is no candidate
	mastership *mastership.Supervisor
	restarting func(ctx context.Context) bool
	lock       restartLock // used while this host is the arbiter
	leave      atomic.Bool
}

// New makes a Queue. restarting reports whether the agent that is being stopped starts again at once; nil = systemd
// tells.
func New(c *cluster.Directory, h *host.Host, m *mastership.Supervisor, restarting func(ctx context.Context) bool) *Queue {
	if restarting == nil {
		restarting = func(ctx context.Context) bool {
			m := systemd.NewManager()
			defer m.Close()
			return m.Restarting(ctx, host.Unit)
		}
	}
	return &Queue{cluster: c, log: c.Log, host: h, mastership: m, restarting: restarting}
}

// Restarting reports whether the agent that is being stopped starts again at once.
func (q *Queue) Restarting(ctx context.Context) bool { return q.restarting(ctx) }

// Register mounts the call.
func (q *Queue) Register(mux *rpc.Mux) { rpc.Handle(mux, Path, rpc.Members, q.handle) }

// Run tells the arbiter that this agent is back. It ends when the arbiter knows, or counts on it
// again anyway.
func (q *Queue) Run(ctx context.Context) error {
	if !q.cluster.InRaft(q.cluster.Config.Node) { // nobody needed it
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, absence)
	defer cancel()
	t := time.NewTicker(askPause)
	defer t.Stop()
	for {
		if q.cluster.Quorum.Leader() != "" {
			if _, err := q.say(ctx, back); err == nil {
				return nil
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

// Await returns when this agent may end. It returns at once if the agent does not restart, or if
// nobody needs it.
func (q *Queue) Await(ctx context.Context) {
	node := q.cluster.Config.Node
	if !q.cluster.IsVoter(node) && q.cluster.Phase() == lease.Standby || !q.restarting(ctx) {
		return
	}
	defer q.mastership.AnnounceRestart(ctx) // also if the wait has used its time up
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	q.awaitDisk(ctx)
	t := time.NewTicker(askPause)
	defer t.Stop()
	for why, since := "", time.Now(); ctx.Err() == nil; {
		r, err := q.say(ctx, may)
		if r.OK {
			break
		}
		limit := stuck
		if err != nil {
			r.Why, limit = err.Error(), unheard
		}
		if r.Why != why {
			why, since = r.Why, time.Now()
			q.log.Info("the agent waits for its turn to restart", "why", why)
		}
		if time.Since(since) > limit {
			break
		}
		select {
		case <-ctx.Done():
		case <-t.C:
		}
	}
	q.leave.Store(true)
	q.passOn(ctx)
}

// awaitDisk waits until a candidate's card has finished a write. On a busy card the agent could neither exit nor
// start, and nothing is replicated in between.
func (q *Queue) awaitDisk(ctx context.Context) {
	if q.host == nil {
		return
	}
	var write wait.Query[error]
	_ = write.Get(ctx, diskLimit, q.host.Data.TryWrite) // the restart is due in any case
}

// passOn makes another voter the arbiter. That can take a second, which a master should not spend
// of its lease. A voter that has just restarted can take over a moment later.
func (q *Queue) passOn(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, unheard)
	defer cancel()
	t := time.NewTicker(askPause)
	defer t.Stop()
	for q.cluster.Quorum.IsLeader() {
		servers, err := q.cluster.Servers()
		others := slices.DeleteFunc(servers, func(s quorum.Server) bool { return !s.Voter || s.Node == q.cluster.Config.Node })
		if err != nil || len(others) == 0 {
			return
		}
		if i := slices.IndexFunc(others, func(s quorum.Server) bool { return q.cluster.Quorum.MayTransferTo(s.Node) }); i >= 0 {
			if err := q.cluster.Quorum.TransferTo(ctx, others[i].Node); err != nil {
				q.log.Info("another voter did not become the arbiter yet", "asked", others[i].Node, "err", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
	}
}

// say tells the arbiter something.
func (q *Queue) say(ctx context.Context, what string) (reply, error) {
	ctx, cancel := context.WithTimeout(ctx, q.cluster.Patience()/2)
	defer cancel()
	return cluster.CallArbiter(ctx, q.cluster.Arbiter, Path, request{what}, q.handle)
}

func (q *Queue) handle(ctx context.Context, from string, in request) (reply, error) {
	switch in.What {
	case there:
		return reply{OK: !q.leave.Load() && q.cluster.Quorum.Leader() != ""}, nil
	case back:
		q.lock.returned(from)
		return reply{OK: true}, nil
	case may:
		if !q.cluster.Quorum.IsLeader() {
			return reply{Why: cluster.ErrNoArbiter.Error()}, nil
		}
		if !q.cluster.InRaft(from) {
			return reply{OK: true}, nil // nobody needs it
		}
		if other := q.lock.take(q.cluster.Clock(), from); other != "" {
			return reply{Why: other + " restarts"}, nil
		}
		if why := q.needed(ctx, from); why != "" {
			q.lock.returned(from)
			return reply{Why: why}, nil
		}
		return reply{OK: true}, nil
	}
	return reply{Why: "unknown question"}, nil
}

// needed returns why the quorum needs node now; "" = it does not.
func (q *Queue) needed(ctx context.Context, node string) string {
	servers, err := q.cluster.Servers()
	if err != nil {
		return err.Error()
	}
	ctx, cancel := context.WithTimeout(ctx, q.cluster.Patience()/6)
	defer cancel()
	voters, away := 0, make(chan string, len(servers))
	var asked sync.WaitGroup
	for _, s := range servers {
		if !s.Voter {
			continue
		}
		voters++
		if s.Node == node || s.Node == q.cluster.Config.Node {
			continue
		}
		asked.Go(func() {
			var r reply
			if err := q.cluster.Port.PostJSON(ctx, s.Node, Path, request{there}, &r); err != nil || !r.OK {
				away <- s.Node
			}
		})
	}
	asked.Wait()
	close(away)
	var names []string
	for v := range away {
		names = append(names, v)
	}
	return tooFew(voters, names)
}
