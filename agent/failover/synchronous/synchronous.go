// Package synchronous makes replication synchronous: an answer of the API leaves the master only when the standbys have
// the revision that the datastore had then, and lasting writes are on disk. It carries out what [lease.Gate] decides.
//
//	API ──▶ kernel holds the packet ──▶ hold.go reads the revision ──▶ Gate ──▶ the packet passes
//	datastore ──▶ stream ──▶ standby's memory and disk ──▶ confirm.go ─▶ Gate
//	datastore ──▶ flush.go ──▶ the master's disk ──────────────────────▶ Gate
//	Gate ──▶ acknowledged.go ──▶ the disks of the other voters
//
// The gate is "shut" while a firewall rule in the kernel holds the API's packets in a queue, and "open" without the
// rule. The confirmers are the standbys that the packets wait for. This package changes the rule through package
// host, and asks the arbiter to change the set of confirmers.
package synchronous

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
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

// Guard is this host's part in synchronous replication. On the master it holds the API's answers; on a standby it
// confirms writes.
type Guard struct {
	cluster    *cluster.Directory
	host       *host.Host // nil = this host is no candidate
	mastership *mastership.Supervisor
	readiness  *readiness.Checker
	timeline   *timeline.Log

	dutyChanged          <-chan struct{}
	reconsider           chan struct{} // wakes Run after a change of the configuration
	reoffer              chan struct{} // wakes runConfirmer likewise
	ruleActionAdded      chan struct{} // ruleActions has grown
	acknowledgedMore     chan struct{} // wakes tellVoters
	acknowledgedUrgently chan struct{} // ends its pause
	confirmerRequests    chan lease.AskConfirmers
	announcements        chan lease.Announce
	timer                *time.Timer
	leaving              atomic.Bool  // the agent is about to end
	heldUnflushed        atomic.Bool  // see flushBeforeBreak
	readingSince         atomic.Int64 // when the read of the revision that is under way began; 0 = there is none

	mu           sync.Mutex
	changed      sync.Cond   // see waitUntil
	confirming   bool        // as a standby it has a call to the master open
	machine      *lease.Gate // the state machine that decides; nil = the duty is not known yet
	duty         lease.Duty
	wakeAt       lease.Time             // when timer fires
	sweepAt      lease.Time             // when applyDuty next removes a stray rule
	ruleActions  []lease.Action         // Shut and Open; the first may be under way
	queue        gate.Queue             // of the newest rule; nil = there has been none
	callCounts   map[string]int         // how often each standby has called, see serveConfirm
	acknowledged readiness.Acknowledged // see recordAcknowledged
	observed     observed
}

// New makes a Guard. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host, m *mastership.Supervisor, r *readiness.Checker, t *timeline.Log) *Guard {
	g := &Guard{
		cluster:              c,
		host:                 h,
		mastership:           m,
		readiness:            r,
		timeline:             t,
		dutyChanged:          c.WatchDuty(),
		reconsider:           make(chan struct{}, 1),
		reoffer:              make(chan struct{}, 1),
		ruleActionAdded:      make(chan struct{}, 1),
		acknowledgedMore:     make(chan struct{}, 1),
		acknowledgedUrgently: make(chan struct{}, 1),
		confirmerRequests:    make(chan lease.AskConfirmers, 1),
		announcements:        make(chan lease.Announce, 1),
		timer:                time.NewTimer(lease.Forever),
		wakeAt:               lease.Forever,
		callCounts:           map[string]int{},
		observed:             observed{late: map[string]lease.Time{}},
	}
	g.changed.L = &g.mu
	g.ApplyConfig()
	return g
}

// isEnabled reports whether this host is configured for synchronous replication.
func (g *Guard) isEnabled() bool { return g.cluster.Live.Load().IsSynchronous() }

// ApplyConfig applies the current configuration: it gossips whether this host confirms writes, and wakes the Guard's loops.
func (g *Guard) ApplyConfig() {
	tag := cluster.ConfirmsOff
	if g.isEnabled() {
		tag = cluster.ConfirmsOn
	}
	g.cluster.SetTag(cluster.TagConfirms, tag)
	wait.Wake(g.reconsider)
	wait.Wake(g.reoffer)
}

// Run holds the API's answers on a master, and confirms writes on a standby, until ctx ends. It does not remove the
// kernel rule when it returns: see [Guard.Leave].
func (g *Guard) Run(ctx context.Context) error {
	if g.host == nil || g.host.Gate == nil {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { g.runRuleActions(ctx) })
	wg.Go(func() { g.runConfirmer(ctx) })
	wg.Go(func() { g.tellVoters(ctx) })
	shutAtStart := g.host.Gate.IsShut()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.dutyChanged:
			g.applyDuty(shutAtStart)
		case <-g.reconsider:
			g.applyDuty(shutAtStart)
		case a := <-g.confirmerRequests:
			wg.Go(func() { g.requestConfirmers(ctx, a) })
		case a := <-g.announcements:
			g.mastership.Post(ctx, lease.Answering(a))
		case <-g.timer.C:
			g.mu.Lock()
			g.wakeAt = lease.Forever
			g.stepLocked(lease.Tick{})
			g.mu.Unlock()
		}
	}
}

// applyDuty gives [lease.Gate] the state of this host's lease, and whether its writes are to be confirmed. The first
// call creates that state machine; shutAtStart says whether the kernel rule was there when the agent started.
func (g *Guard) applyDuty(shutAtStart bool) {
	known := g.cluster.Duty()
	if known == nil {
		return
	}
	duty := *known
	duty.Wanted = duty.Runs && g.isEnabled() && !g.leaving.Load()
	if duty.Wanted {
		duty.Expects = slices.ContainsFunc(g.cluster.Pool.Members(), g.isExpected)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.machine == nil {
		g.machine = lease.NewGate(shutAtStart, rand.Uint64()>>1)
	}
	starts := duty.Runs && !g.duty.Runs
	g.duty = duty
	g.stepLocked(duty)
	// Restoring a saved firewall can bring the rule back. Nobody would read its queue, so remove such a stray rule.
	now := g.cluster.Clock()
	sweepDue := duty.Runs && g.isEnabled() && now >= g.sweepAt
	if g.machine.IsOpen() && len(g.ruleActions) == 0 && (starts || sweepDue) {
		g.sweepAt = now + sweepInterval
		g.ruleActions = append(g.ruleActions, lease.Open{})
		wait.Wake(g.ruleActionAdded)
	}
}

// sweepInterval is how often a master whose gate is open makes sure that the kernel has no rule.
const sweepInterval = 5 * time.Second

// isExpected reports whether a member is a standby that should confirm the writes of a new term within seconds.
func (g *Guard) isExpected(m gossip.Member) bool {
	confirms := m.Status == gossip.Alive && m.Tags[cluster.TagCandidate] != "" && m.Tags[cluster.TagConfirms] == cluster.ConfirmsOn
	if !confirms || m.Node == g.cluster.Config.Node || cluster.DiskFailed(m) || g.cluster.ExcusedAbsence(m).OutlastsRestart() {
		return false
	}
	if history := g.cluster.Quorum.State().History; len(history) > 0 && history[len(history)-1].Previous == m.Node {
		return history[len(history)-1].Released // gossip takes a lost master for alive for some seconds more
	}
	return api.CopyAge(m.Tags[cluster.TagReplicaAge]) != api.CopyStale || slices.Contains(g.cluster.Quorum.State().InSync, m.Node)
}

func (g *Guard) step(ev lease.Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stepLocked(ev)
}

// stepLocked gives an event to [lease.Gate] and executes its actions. The caller holds the lock. It releases packets in
// the caller's goroutine, since a client waits for each; all that may take time is handed to other goroutines.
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
			g.ruleActions = append(g.ruleActions, a)
			wait.Wake(g.ruleActionAdded)
		case lease.AskConfirmers:
			select {
			case g.confirmerRequests <- a:
			default: // a request is queued already; lease.Gate will ask again
			}
		case lease.Announce:
			select {
			case g.announcements <- a:
			default: // only a Run that has ended leaves one there
			}
		case lease.Late:
			g.recordLate(a.Node, now)
		}
	}
	g.recordConfirmers()
	g.recordAcknowledged()
	g.changed.Broadcast()
	if at := g.machine.Wake(); at < g.wakeAt {
		g.wakeAt = at
		g.timer.Reset(max(time.Millisecond, at-now))
	}
}

// requestConfirmers asks the arbiter for a new set of confirmers, and gives the answer to [lease.Gate].
func (g *Guard) requestConfirmers(ctx context.Context, a lease.AskConfirmers) {
	ev, err := g.mastership.AskConfirmers(ctx, a)
	if err != nil {
		g.cluster.Log.Debug("the set of confirmers is not changed yet", "err", err)
		return
	}
	g.step(ev)
}

// waitUntil returns when done reports true, or ctx ends. It calls done with the lock held.
func (g *Guard) waitUntil(ctx context.Context, done func() bool) {
	stop := context.AfterFunc(ctx, func() { g.update(func() {}) }) // wakes the loop below
	defer stop()
	g.mu.Lock()
	defer g.mu.Unlock()
	for !done() && ctx.Err() == nil {
		g.changed.Wait()
	}
}

// update calls f with the lock held, and has waitUntil check its condition again.
func (g *Guard) update(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
	g.changed.Broadcast()
}
