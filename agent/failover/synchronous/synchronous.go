// Package synchronous makes the copy synchronous: an answer of the API leaves the master only when the standbys have
// the revision that the datastore had then. It carries out what [lease.Gate] decides.
//
//	API ──▶ kernel holds the packet ──▶ hold.go reads the revision ──▶ Gate ──▶ the packet passes
//	datastore ──▶ stream ──▶ standby's memory ──▶ confirm.go ─────────▶ Gate
//
// It touches the rule in the kernel through package host, and asks the arbiter to change the set of confirmers.
package synchronous

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Guard is this host's part, as the master and as a standby.
type Guard struct {
	cluster    *cluster.Directory
	host       *host.Host // nil = this host is no candidate
	mastership *mastership.Supervisor
	readiness  *readiness.Checker
	timeline   *timeline.Log

	duties     <-chan struct{}
	reconsider chan struct{} // for Run
	reoffer    chan struct{} // for confirm
	orders     chan struct{} // todo has grown
	asks       chan lease.AskConfirmers
	timer      *time.Timer
	leaving    atomic.Bool // the agent is about to end

	mu         sync.Mutex
	changed    sync.Cond   // see await
	confirming bool        // as a standby it has a call to the master open
	machine    *lease.Gate // nil = the duty is not known yet
	duty       lease.Duty
	wakeAt     lease.Time     // of timer
	sweepAt    lease.Time     // see tellDuty
	todo       []lease.Action // Shut and Open; the first may be under way
	queue      gate.Queue     // nil = none is read
	callers    map[string]int // how often each standby has called, see serveConfirm
	observed   observed
}

// New makes a Guard. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host, m *mastership.Supervisor, r *readiness.Checker, t *timeline.Log) *Guard {
	g := &Guard{cluster: c, host: h, mastership: m, readiness: r, timeline: t, duties: c.WatchDuty(),
		reconsider: make(chan struct{}, 1), reoffer: make(chan struct{}, 1), orders: make(chan struct{}, 1), asks: make(chan lease.AskConfirmers, 1),
		timer: time.NewTimer(lease.Forever), wakeAt: lease.Forever, callers: map[string]int{}, observed: observed{late: map[string]lease.Time{}}}
	g.changed.L = &g.mu
	g.Reconsider()
	return g
}

// isOn reports whether this host is set to take part.
func (g *Guard) isOn() bool {
	c := g.cluster.Live.Load().Candidate
	return c != nil && c.Replica.Synchronous
}

// Reconsider takes a new configuration over.
func (g *Guard) Reconsider() {
	tag := cluster.ConfirmsOff
	if g.isOn() {
		tag = cluster.ConfirmsOn
	}
	g.cluster.SetTag(cluster.TagConfirms, tag)
	wait.Wake(g.reconsider)
	wait.Wake(g.reoffer)
}

// Run works until ctx ends. The rule stays as it is then: see [Guard.Leave].
func (g *Guard) Run(ctx context.Context) error {
	if g.host == nil || g.host.Gate == nil {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { g.keepRule(ctx) })
	wg.Go(func() { g.confirm(ctx) })
	found := g.host.Gate.IsShut()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.duties:
			g.tellDuty(found)
		case <-g.reconsider:
			g.tellDuty(found)
		case a := <-g.asks:
			wg.Go(func() { g.ask(ctx, a) })
		case <-g.timer.C:
			g.mu.Lock()
			g.wakeAt = lease.Forever
			g.stepLocked(lease.Tick{})
			g.mu.Unlock()
		}
	}
}

// tellDuty tells the machine where this host stands. found tells whether the rule was there at the agent's start.
func (g *Guard) tellDuty(found bool) {
	known := g.cluster.Duty()
	if known == nil {
		return
	}
	d, older := *known, ""
	if d.Wanted = d.Runs && g.isOn() && !g.leaving.Load(); d.Wanted {
		older = g.olderVoter()
		d.Wanted = older == ""
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.machine == nil {
		g.machine = lease.NewGate(found, rand.Uint64()>>1)
	}
	starts := d.Runs && !g.duty.Runs
	g.duty, g.observed.olderVoter = d, older
	g.stepLocked(d)
	// A firewall that was saved while the rule was there brings it back, and nobody would read what it holds.
	if now := g.cluster.Clock(); g.machine.IsOpen() && len(g.todo) == 0 && (starts || d.Runs && g.isOn() && now >= g.sweepAt) {
		g.sweepAt, g.todo = now+sweepEvery, append(g.todo, lease.Open{})
		wait.Wake(g.orders)
	}
}

// sweepEvery is how often a master whose gate is open makes sure of that.
const sweepEvery = 5 * time.Second

// olderVoter returns a voter that would promote any standby, since its release knows no confirmers; "" = there is none.
func (g *Guard) olderVoter() string {
	for _, m := range g.cluster.Pool.Members() {
		if m.Status == gossip.Alive && m.Tags[cluster.TagConfirms] == "" && g.cluster.IsVoter(m.Node) {
			return m.Node
		}
	}
	return ""
}

func (g *Guard) step(ev lease.Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stepLocked(ev)
}

// stepLocked gives an event to the machine. Packets pass in the goroutine that brings it, since a client waits for
// each; all that may take time is handed on.
func (g *Guard) stepLocked(ev lease.Event) {
	if g.machine == nil {
		return
	}
	now := g.cluster.Clock()
	for _, a := range g.machine.Step(now, ev) {
		switch a := a.(type) {
		case lease.Pass:
			if err := g.queue.Pass(a.Packet); err != nil {
				g.cluster.WarnOnce("packets of the API were not let pass", err)
			}
		case lease.Shut, lease.Open:
			g.todo = append(g.todo, a)
			wait.Wake(g.orders)
		case lease.AskConfirmers:
			select {
			case g.asks <- a:
			default: // the machine asks again
			}
		case lease.Late:
			g.observed.late[a.Node] = now
			g.cluster.Log.Warn("a standby has not confirmed a write in time, and is taken out of the set", "node", a.Node, "within", lease.ConfirmWithin)
		}
	}
	g.noteConfirmers()
	g.changed.Broadcast()
	if at := g.machine.Wake(); at < g.wakeAt {
		g.wakeAt = at
		g.timer.Reset(max(time.Millisecond, at-now))
	}
}

func (g *Guard) ask(ctx context.Context, a lease.AskConfirmers) {
	ev, err := g.mastership.AskConfirmers(ctx, a)
	if err != nil {
		g.cluster.Log.Debug("the set of confirmers is not changed yet", "err", err)
		return
	}
	g.step(ev)
}

// await returns when done, which is called with the lock, or when ctx ends.
func (g *Guard) await(ctx context.Context, done func() bool) {
	defer context.AfterFunc(ctx, func() { g.change(func() {}) })()
	g.mu.Lock()
	defer g.mu.Unlock()
	for !done() && ctx.Err() == nil {
		g.changed.Wait()
	}
}

// change calls f with the lock, and has await look again.
func (g *Guard) change(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
	g.changed.Broadcast()
}
