package mastership

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/wait"
)

// controller gives events to the state machines of the lease and carries out the actions that they
// answer with. Its fields belong to the goroutine of run; others use post and view.
type controller struct {
	controllerConfig
	quorum quorumAPI
	peers  cluster.Peers

	kernelFence   *kernelFence
	addressAtRisk chan struct{} // wakes retainAddress
	holderMissed  chan struct{} // see [Supervisor.HolderMissed]

	holder  *lease.Holder // nil on a host that is no candidate
	arbiter *lease.Arbiter
	events  chan lease.Event
	views   chan func()     // see view
	base    context.Context // of run, for what must not end with a request
	calls   sync.WaitGroup  // started by background; run waits for them

	fact         lease.Fact  // the agreed state that the machines know
	newestTerm   lease.Fact  // as an earlier process noted it; given to the holder's machine first
	counted      uint64      // the newest term whose change noteFailovers has looked at
	missed       uint64      // the newest term whose change this agent has not seen happen
	datedBy      time.Time   // see dateMissed
	arbiterSeen  lease.Time  // when this agent first knew an arbiter; 0 = not yet
	ledTerm      uint64      // raft term in which this host is the arbiter, as its machine knows; 0 = it is not
	leader       string      // the arbiter as raft names it; "" = raft knows none
	lastLeader   string      // the last arbiter that was another host
	pendingTerm  uint64      // term to promote this host for, see promotePending; 0 = none
	noted        lease.Time  // the deadline in the lease note; 0 = there is none
	nextReport   lease.Time  // when to send the next report
	phase        lease.Phase // as tellPhase told it last
	late         lateness
	data         dataCheck
	diskFailed   bool          // as the holder's machine knows
	wentDown     bool          // this host went down under its datastore, and has not been promoted since
	lastProposal chan struct{} // see proposeInOrder

	waiting    map[uint64]chan answer // calls of renew that the arbiter's machine has not answered
	lastID     uint64                 // of these calls
	unanswered int                    // renewals that this host has sent and got no answer to
	pledging   int                    // rounds of askPledges that are under way
	restarts   bool                   // see [Supervisor.AnnounceRestart]
	levels     levels
	diskless   string // the sender of the newest renewal, if it can store no vote

	warned   string // the newest text of warnSeldom
	warnedAt lease.Time
}

// controllerConfig holds what a controller needs. The loop of run waits for the functions, except for
// fence and drain, which run in the background.
type controllerConfig struct {
	node          string
	machine       uint64 // identifies this host's hardware: a copied SD card has the same name
	timings       lease.Timings
	policy        lease.Policy
	clock         leasefile.Clock
	timeOfDay     func() time.Time // in the cluster
	log           *slog.Logger
	note          func(format string, args ...any) // writes into the timeline that `relevo explain` shows
	remoteArbiter *cluster.ArbiterClient           // finds and calls the arbiter, which may be this host
	journal       *takeover.Journal
	disks         diskAPI

	// These are nil on a host that is no candidate.
	host     *host.Host
	executor *executor

	// turned is called after each turn of the loop. If the next one does not come within limit, the loop
	// hangs.
	turned func(limit time.Duration)
	// stateCommitted is called with each new agreed state, before the machines know it.
	stateCommitted func(lease.Fact)
	// phaseMoved is called on a candidate after each turn of the loop.
	phaseMoved func(p lease.Phase, d lease.Duty)
	// fence switches the holder off, and returns nil if it is off. It may take fenceLimit.
	fence      func(ctx context.Context, f lease.Fence) error
	fenceLimit func() time.Duration
	// masterTrouble returns what is wrong with this master, for how long, and how long it may be.
	masterTrouble    func() (why string, lasts, grace time.Duration)
	writesStalledFor func() time.Duration

	// The others are those of cluster, readiness and drain; see [New].
	mayRequestLease func() bool
	comparer        dataComparer
	awaitSuccessor  func(ctx context.Context, deadline lease.Time) lease.Verdict
	report          func(now lease.Time, phase lease.Phase, active bool) lease.CandidateReport
	lastOwnRevision func() uint64
	holdsTerm       func(term uint64) bool
	drain           func(ctx context.Context, r lease.Release) (lease.Release, bool)
}

// quorumAPI is the part of [quorum.Quorum] that the controller uses.
type quorumAPI interface {
	State() quorum.State
	Servers() ([]quorum.Server, error)
	Changes() <-chan struct{}
	Leader() string
	IsLeader() bool
	RaftTerm() uint64
	CaughtUp() bool
	HeardArbiter() string
	Apply(ctx context.Context, c quorum.Command) error
	Confirm(ctx context.Context, ask func(ctx context.Context, node string) (uint64, error)) error
}

// diskAPI is the part of [cluster.Directory] that knows of failed disks.
type diskAPI interface {
	DiskFailure() *cluster.DiskFailure
	VotersDiskless(known string) bool
}

func newController(cfg controllerConfig) *controller {
	return &controller{
		controllerConfig: cfg,
		kernelFence:      newKernelFence(cfg.host, cfg.timings, cfg.clock, cfg.log),
		addressAtRisk:    make(chan struct{}, 1),
		holderMissed:     make(chan struct{}, 1),
		arbiter:          lease.NewArbiter(cfg.node, cfg.timings, cfg.policy),
		events:           make(chan lease.Event, 256),
		views:            make(chan func()),
		waiting:          map[uint64]chan answer{},
		lastID:           rand.Uint64() >> 1, // so that no two arbiters give the same
	}
}

// connect gives the controller its way to the other agents.
func (c *controller) connect(q quorumAPI, peers cluster.Peers) { c.quorum, c.peers = q, peers }

// resume makes the holder's machine of a candidate from what an earlier process left behind: the
// lease that it noted, whether the control plane is active, and the newest term that it knew.
func (c *controller) resume(noted lease.Lease, active bool, newest lease.Fact) {
	c.holder = lease.NewHolder(c.node, c.timings, noted, active)
	c.newestTerm = newest
	c.noted = noted.Deadline
}

// post hands an event to the loop. Calls started by background post their result with c.base: their
// own ctx may be over, and a machine would wait for the result for ever.
func (c *controller) post(ctx context.Context, ev lease.Event) {
	select {
	case c.events <- ev:
	case <-ctx.Done():
	}
}

// runInLoop runs f in the goroutine of run and waits for it. If it returns an error, f has not run and
// never will, so the caller may use again what f writes to.
func (c *controller) runInLoop(ctx context.Context, f func()) error {
	done := make(chan struct{})
	var taken atomic.Bool // by the loop, which runs f, or by the caller, which gives up
	call := func() {
		if taken.CompareAndSwap(false, true) {
			f()
		}
		close(done)
	}
	select {
	case c.views <- call:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		if taken.CompareAndSwap(false, true) {
			return ctx.Err()
		}
		<-done
		return nil
	}
}

// background runs f beside the loop, for limit at most.
func (c *controller) background(ctx context.Context, limit time.Duration, f func(context.Context)) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	c.calls.Go(func() {
		defer cancel()
		f(ctx)
	})
}

// run feeds the machines until ctx ends.
func (c *controller) run(ctx context.Context) error {
	defer c.calls.Wait()
	c.base = ctx
	c.calls.Go(func() { c.kernelFence.run(ctx) })
	t := time.NewTimer(0)
	defer t.Stop()
	if c.newestTerm.Term > 0 {
		// It does not become c.fact: the rest of the agreed state is not known yet, and ownIsNewest
		// needs it.
		c.stateCommitted(c.newestTerm)
		c.stepHolder(ctx, c.clock(), c.newestTerm)
	}
	c.observeQuorum(ctx)
	for {
		select {
		case <-ctx.Done():
			return nil
		case ev := <-c.events:
			c.step(ctx, ev)
		case f := <-c.views:
			f()
		case <-c.quorum.Changes():
			c.observeQuorum(ctx)
		case <-t.C:
			c.dateMissed(ctx)
			c.step(ctx, lease.Tick{})
		}
		c.tellPhase()
		now := c.clock()
		c.turned(c.turnLimit(now))
		if c.arbiter.Misses(now) {
			wait.Wake(c.holderMissed)
		}
		if c.host != nil && now >= c.nextReport {
			c.nextReport = now + c.timings.Renew()
			c.sendReport(ctx, now)
			if duty := c.holder.Duty(); duty.Runs || !c.keepsFence() {
				c.kernelFence.sweep(ctx, now, duty)
			}
		}
		t.Reset(max(time.Millisecond, c.wake(now)-now))
	}
}

// turnLimit returns how long systemd's watchdog may wait for the next turn.
func (c *controller) turnLimit(now lease.Time) time.Duration {
	if c.host == nil {
		return c.timings.Patience()
	}
	return c.holder.Watchdog(now)
}

// wake returns when the loop turns without an event: at least once in a renewal, for the watchdog.
func (c *controller) wake(now lease.Time) lease.Time {
	at := min(now+c.timings.Renew(), c.arbiter.Wake(now))
	if c.host != nil {
		at = min(at, c.holder.Wake(now), c.nextReport)
	}
	return at
}

// step gives an event to the machines that it concerns.
func (c *controller) step(ctx context.Context, ev lease.Event) {
	now := c.clock()
	switch e := ev.(type) {
	case lease.Fact:
		if e.Term != c.fact.Term || e.Holder != c.fact.Holder || e.Released != c.fact.Released || e.Pause != c.fact.Pause {
			c.log.Info("state committed", "term", e.Term, "holder", e.Holder, "released", e.Released, "pause", string(e.Pause))
			c.note("has it committed: %v", e)
		}
		c.fact = e
		c.stateCommitted(e)
		c.doAll(ctx, c.arbiter.Step(now, ev))
		if c.host != nil {
			c.stepHolder(ctx, now, ev)
			c.promotePending()
		}
	case lease.Acked, lease.Pledged, lease.Promoted, lease.Units, lease.StepDown, lease.ArbiterKnown, lease.NotRenewed:
		if c.host != nil {
			if a, ok := ev.(lease.Acked); ok {
				c.late.note(now, a, c.quorum.RaftTerm(), c.timings.Renew())
			}
			c.stepHolder(ctx, now, ev)
		}
	case lease.Tick:
		c.doAll(ctx, c.arbiter.Step(now, ev))
		if c.host != nil {
			c.observeDisk(ctx, now)
			c.stepHolder(ctx, now, ev)
		}
	default:
		c.doAll(ctx, c.arbiter.Step(now, ev))
	}
}

// stepHolder gives an event to the holder's machine. The lease watch goes by the note alone, so it may be stopping
// the units if the note was not extended in time, whatever the machine has heard since.
func (c *controller) stepHolder(ctx context.Context, now lease.Time, ev lease.Event) {
	noted := c.noted
	if c.holder.Overdue(now) {
		c.holder.SetFenced(c.isFenced())
	}
	c.doAll(ctx, c.holder.Step(now, ev))
	if now = c.clock(); noted != 0 && now >= noted-c.timings.StopBefore() && c.holder.MayStart() && c.holder.Deadline() > noted {
		c.holder.SetFenced(c.isFenced())
		c.doAll(ctx, c.holder.Step(now, lease.NotedLate{Failed: c.noted == noted}))
	}
}

// tellPhase tells which phase the holder's machine is in.
func (c *controller) tellPhase() {
	if c.host == nil {
		return
	}
	if p := c.holder.Phase(); c.phase != p {
		c.log.Info("phase", "phase", p.String(), "term", c.holder.Term())
		c.note("is %v in term %d", p, c.holder.Term())
		if c.phase = p; c.holder.Duty().Lapsed {
			c.log.Warn("the lease has ended: the control plane is silent, and waits for the voters", "term", c.holder.Term(), "at_most", c.timings.Silent())
		}
	}
	c.phaseMoved(c.holder.Phase(), c.holder.Duty())
	if c.addressClaim(c.clock()).atRisk() {
		wait.Wake(c.addressAtRisk)
	}
}

// setPolicy gives the arbiter's machine other limits.
func (c *controller) setPolicy(ctx context.Context, p lease.Policy) error {
	return c.runInLoop(ctx, func() { c.arbiter.SetPolicy(p) })
}
