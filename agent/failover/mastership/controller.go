package mastership

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/wait"
)

// controller gives events to the state machines of the lease and carries out the actions that they
// answer with. Its fields belong to the goroutine of run; other goroutines use post and runInLoop.
type controller struct {
	controllerConfig
	quorum quorumAPI
	peers  cluster.Peers

	kernelFence   *kernelFence
	addressAtRisk chan struct{} // wakes serveWithoutLease
	holderMissed  chan struct{} // see [Supervisor.HolderMissed]

	holder          *lease.Holder // nil on a host that is no candidate
	arbiter         *lease.Arbiter
	events          chan lease.Event
	loopCalls       chan func()     // see runInLoop
	runCtx          context.Context // the context of run, for work that must outlive a request
	backgroundCalls sync.WaitGroup  // run waits for them before it returns

	fact            lease.Fact             // the agreed state that the state machines know
	newestTerm      lease.Fact             // as an earlier process stored it; the first event for c.holder
	seenTerm        uint64                 // the newest term that reportFailovers has processed
	missedTerm      uint64                 // the newest term whose start this agent did not see
	datingOrigin    time.Time              // the time of day at which the monotonic clock was 0; see dateMissedFailovers
	arbiterSeenAt   lease.Time             // when this agent first knew an arbiter; 0 = not yet
	ledRaftTerm     uint64                 // raft term in which this host leads, as told to c.arbiter; 0 = it does not
	leader          string                 // the arbiter as raft names it; "" = raft knows none
	lastLeader      string                 // the last arbiter that was another host
	pendingTerm     uint64                 // term to promote this host for, see promotePending; 0 = none
	writtenDeadline lease.Time             // the deadline in the lease file; 0 = there is none
	nextReport      lease.Time             // when to send the next report
	reportFollows   bool                   // an ack has made the next report due, see reportAfterAck
	loggedPhase     lease.Phase            // the phase that publishPhase logged last
	carriedReport   *lease.CandidateReport // delivered by a renewal since the last sendReport; nil = none
	lateness        lateness
	dataCheck       dataCheck
	diskFailed      bool          // as last told to c.holder
	wentDown        bool          // this host crashed or lost power while its datastore ran; cleared by a promotion
	lastProposal    chan struct{} // see proposeInOrder

	waitingRenewals    map[uint64]chan renewalDecision // calls of handleRenewal that wait for the arbiter's state machine
	lastRenewalID      uint64                          // the newest key of waitingRenewals
	unansweredRenewals int                             // renewals that this host has sent and got no answer to
	pledgeRounds       int                             // rounds of askPledges that are under way
	restartAnnounced   bool                            // see [Supervisor.AnnounceRestart]
	voterLevels        voterLevels
	disklessSender     string // the sender of the newest renewal, if the disk with its data_dir has failed

	lastWarning string // the newest text of warnThrottled
	warnedAt    lease.Time
}

// controllerConfig holds what a controller needs. The loop of run waits for the functions, except for
// switchOffHolder and drain, which run in the background.
type controllerConfig struct {
	node          string
	machine       uint64 // identifies this host's hardware: a copied SD card has the same name
	timings       lease.Timings
	policy        lease.Policy
	clock         leasefile.Clock
	timeOfDay     func() time.Time // the cluster's time
	log           *slog.Logger
	recordEvent   func(format string, args ...any) // writes into the timeline that `relevo explain` shows
	remoteArbiter *cluster.ArbiterClient           // finds and calls the arbiter, which may be this host
	journal       *takeover.Journal
	disks         diskAPI
	pair          *cluster.Pair

	// These are nil on a host that is no candidate.
	host     *host.Host
	executor *executor

	// onTurn is called after each turn (iteration) of the loop. The loop counts as hung if the next call does not
	// come within limit.
	onTurn func(limit time.Duration)
	// onStateCommitted is called with each new agreed state, before the state machines know it.
	onStateCommitted func(lease.Fact)
	// onPhase is called on a candidate after each turn of the loop.
	onPhase func(p lease.Phase, d lease.Duty)
	// switchOffHolder switches the holder off, and returns nil if it is off. It may take fenceLimit.
	switchOffHolder func(ctx context.Context, f lease.Fence) error
	fenceLimit      func() time.Duration
	// masterTrouble returns what is wrong with this master, how long that has lasted, and how long it is tolerated.
	masterTrouble    func() (why string, lasts, grace time.Duration)
	writesStalledFor func() time.Duration
	isSynchronous    func() bool

	// These come from the packages cluster, readiness and drain; see [New].
	mayRequestLease func() bool
	members         func() []gossip.Member
	comparer        dataComparer
	awaitSuccessor  func(ctx context.Context, deadline lease.Time) lease.Verdict
	candidateReport func(now lease.Time, phase lease.Phase, active bool) lease.CandidateReport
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
	DiskFailuresBreakQuorum(known string) bool
}

func newController(cfg controllerConfig) *controller {
	return &controller{
		controllerConfig: cfg,
		kernelFence:      newKernelFence(cfg.host, cfg.timings, cfg.clock, cfg.log),
		addressAtRisk:    make(chan struct{}, 1),
		holderMissed:     make(chan struct{}, 1),
		arbiter:          lease.NewArbiter(cfg.node, cfg.timings, cfg.policy),
		events:           make(chan lease.Event, 256),
		loopCalls:        make(chan func()),
		waitingRenewals:  map[uint64]chan renewalDecision{},
		lastRenewalID:    rand.Uint64() >> 1, // so that no two arbiters use the same IDs
	}
}

// connect gives the controller the quorum and the client for calls to other agents.
func (c *controller) connect(q quorumAPI, peers cluster.Peers) {
	c.quorum = q
	c.peers = peers
}

// restoreHolder creates a candidate's holder state machine from what an earlier process left behind: the
// lease that it stored, whether the control plane is active, and the newest term that it knew.
func (c *controller) restoreHolder(stored lease.Lease, active bool, newest lease.Fact) {
	c.holder = lease.NewHolder(c.node, c.timings, stored, active)
	c.newestTerm = newest
	c.writtenDeadline = stored.Deadline
}

// post hands an event to the loop. Calls started by runInBackground post their result with c.runCtx: their
// own ctx may be over, and a state machine would wait for the result for ever.
func (c *controller) post(ctx context.Context, ev lease.Event) {
	select {
	case c.events <- ev:
	case <-ctx.Done():
	}
}

// runInLoop runs f in the goroutine of run and waits for it. If it returns an error, f has not run and
// never will, so the caller may safely use the variables that f would write.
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
	case c.loopCalls <- call:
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

// runInBackground runs f in a new goroutine, with a context that ends after limit.
func (c *controller) runInBackground(ctx context.Context, limit time.Duration, f func(context.Context)) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	c.backgroundCalls.Go(func() {
		defer cancel()
		f(ctx)
	})
}

// run is the controller's loop: it gives events, changes of the quorum and ticks to the state machines until ctx ends.
func (c *controller) run(ctx context.Context) error {
	defer c.backgroundCalls.Wait()
	c.runCtx = ctx
	c.backgroundCalls.Go(func() { c.kernelFence.run(ctx) })
	timer := time.NewTimer(0)
	defer timer.Stop()
	if c.newestTerm.Term > 0 {
		// The stored term does not become c.fact. It lacks the rest of the agreed state, which ownDatastoreIsNewest
		// needs, so promotePending has to go on waiting for raft.
		c.onStateCommitted(c.newestTerm)
		c.stepHolder(ctx, c.clock(), c.newestTerm)
	}
	c.observeQuorum(ctx)
	for {
		select {
		case <-ctx.Done():
			return nil
		case ev := <-c.events:
			c.step(ctx, ev)
		case f := <-c.loopCalls:
			f()
		case <-c.quorum.Changes():
			c.observeQuorum(ctx)
		case <-timer.C:
			c.dateMissedFailovers(ctx)
			c.step(ctx, lease.Tick{})
		}
		c.publishPhase()
		now := c.clock()
		c.onTurn(c.watchdogLimit(now))
		if c.arbiter.HolderIsSilent(now) {
			wait.Wake(c.holderMissed)
		}
		if c.host != nil && now >= c.nextReport {
			c.sendReport(ctx, now)
			if duty := c.holder.Duty(); duty.Runs || !c.keepsFence() {
				c.kernelFence.sweep(ctx, now, duty)
			}
		}
		timer.Reset(max(time.Millisecond, c.nextWake(now)-now))
	}
}

// watchdogLimit returns how long systemd's watchdog may wait for the next turn.
func (c *controller) watchdogLimit(now lease.Time) time.Duration {
	if c.host == nil {
		return c.timings.Patience()
	}
	return c.holder.Watchdog(now)
}

// nextWake returns when the loop has to run even without an event. That is at least once per renewal interval, for
// systemd's watchdog.
func (c *controller) nextWake(now lease.Time) lease.Time {
	at := min(now+c.timings.RenewInterval(), c.arbiter.Wake(now))
	if c.host != nil {
		at = min(at, c.holder.Wake(now), c.nextReport)
	}
	return at
}

// step gives an event to the state machines that it concerns.
func (c *controller) step(ctx context.Context, ev lease.Event) {
	now := c.clock()
	switch e := ev.(type) {
	case lease.Fact:
		termChanged := e.Term != c.fact.Term || e.Holder != c.fact.Holder
		if termChanged || e.Released != c.fact.Released || e.Pause != c.fact.Pause {
			c.log.Info("state committed", "term", e.Term, "holder", e.Holder, "released", e.Released, "pause", string(e.Pause))
			c.recordEvent("has it committed: %v", e)
		}
		c.fact = e
		c.onStateCommitted(e)
		c.executeAll(ctx, c.arbiter.Step(now, ev))
		if c.host != nil {
			c.stepHolder(ctx, now, ev)
			c.promotePending()
		}
	case lease.Acked, lease.Pledged, lease.Promoted, lease.Units, lease.StepDown, lease.ArbiterKnown, lease.NotRenewed, lease.Answering:
		if c.host != nil {
			if a, ok := ev.(lease.Acked); ok {
				c.lateness.record(now, a, c.quorum.RaftTerm(), c.timings.RenewInterval())
				c.reportAfterAck(now)
			}
			c.stepHolder(ctx, now, ev)
		}
	case lease.Tick:
		c.executeAll(ctx, c.arbiter.Step(now, ev))
		if c.host != nil {
			c.observeDisk(ctx, now)
			c.stepHolder(ctx, now, ev)
		}
	default:
		c.executeAll(ctx, c.arbiter.Step(now, ev))
	}
}

// stepHolder gives an event to the holder's state machine and executes its actions. The lease watch reads only the
// lease file. If an extension of the lease has not reached that file by its time to stop (S5), the watch may already
// be stopping the units. stepHolder then also delivers a [lease.NotedLate].
func (c *controller) stepHolder(ctx context.Context, now lease.Time, ev lease.Event) {
	written := c.writtenDeadline
	if c.holder.Overdue(now) {
		c.holder.SetFenced(c.isFenced())
	}
	c.executeAll(ctx, c.holder.Step(now, ev))
	now = c.clock()
	watchMayStop := written != 0 && now >= written-c.timings.StopBefore()
	if watchMayStop && c.holder.MayStart() && c.holder.Deadline() > written {
		c.holder.SetFenced(c.isFenced())
		c.executeAll(ctx, c.holder.Step(now, lease.NotedLate{Failed: c.writtenDeadline == written}))
	}
}

// publishPhase passes the holder's phase and duty to the rest of the agent, and logs a change of the phase. It also
// wakes serveWithoutLease when the virtual IP may have no host.
func (c *controller) publishPhase() {
	if c.host == nil {
		return
	}
	if phase := c.holder.Phase(); c.loggedPhase != phase {
		c.log.Info("phase", "phase", phase.String(), "term", c.holder.Term())
		c.recordEvent("is %v in term %d", phase, c.holder.Term())
		c.loggedPhase = phase
		if c.holder.Duty().Lapsed {
			c.log.Warn("the lease has ended: the control plane is silent, and waits for the voters",
				"term", c.holder.Term(), "at_most", c.timings.SilentWait())
		}
	}
	c.onPhase(c.holder.Phase(), c.holder.Duty())
	if c.addressClaim(c.clock()).atRisk() {
		wait.Wake(c.addressAtRisk)
	}
}

// setPolicy replaces the policy of the arbiter's state machine.
func (c *controller) setPolicy(ctx context.Context, p lease.Policy) error {
	return c.runInLoop(ctx, func() { c.arbiter.SetPolicy(p) })
}
