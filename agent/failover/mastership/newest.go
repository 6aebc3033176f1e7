package mastership

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// dataComparer is the part of [readiness.Checker] that finds out whether another host has newer or sounder data.
type dataComparer interface {
	NeedsComparison(term uint64, own bool) bool
	FollowedLastMaster(term uint64) bool
	ReplicaIsNewer(ctx context.Context, patience time.Duration) bool
	LacksReplica() bool
	CompareData(ctx context.Context, term uint64, own bool, patience time.Duration) *readiness.Outdated
	CheckBeforeStart(ctx context.Context) (damage string)
	ForgetDamage()
}

// dataCheck is the state of the comparison of this host's data with that of the other candidates, before a promotion.
// The holder compares, not the arbiter, so that it also works in a pause and with a lone voter.
type dataCheck struct {
	// due is true until the data has been checked. Meanwhile no unit may start, and no standby may replicate from
	// this host: it would set a newer replica aside.
	due    atomic.Bool
	passed bool               // the control plane has been allowed to start, or was running, under this agent
	cancel context.CancelFunc // of the comparison under way
}

// abort ends the comparison under way. Its result is ignored.
func (d *dataCheck) abort() {
	if d.cancel != nil {
		d.cancel()
	}
}

// promoteIfNewest has the executor promote this host, or gives the term to a host with newer or undamaged data.
func (c *controller) promoteIfNewest(term uint64, useOwnDatastore bool) {
	if !useOwnDatastore && c.forfeits(term) {
		const why = "it has restarted since it was chosen, and its disk may lack the last writes"
		c.backgroundCalls.Go(func() { c.post(c.runCtx, lease.StepDown{Term: term, Why: why, Automatic: true}) })
		return
	}
	if c.dataCheck.due.Load() {
		c.comparer.ForgetDamage()
	}
	if !c.dataCheck.due.Load() || !c.comparer.NeedsComparison(term, useOwnDatastore) {
		c.startPromotion(term, useOwnDatastore)
		return
	}
	patience := c.timings.BlackoutWait()
	if useOwnDatastore && c.dataCheck.passed { // the SD card cannot have been swapped since, so wait for nobody
		patience = 0
	}
	ctx, cancel := context.WithCancel(c.runCtx)
	c.dataCheck.cancel = cancel
	c.backgroundCalls.Go(func() {
		defer cancel()
		c.compareAndPromote(ctx, term, useOwnDatastore, patience)
	})
}

// forfeits reports whether term was given to an earlier agent of this host, for a replica that may not have outlasted
// it. A person's choice stands. A term that begins just after the agent's start counts as missed, but an agent that has
// caught up with the last master has all that an earlier one had.
func (c *controller) forfeits(term uint64) bool {
	history := c.quorum.State().History
	chosen := len(history) > 0 && history[len(history)-1].By != ""
	restarted := c.missedTerm == term && !c.comparer.FollowedLastMaster(term)
	return restarted && !chosen && c.isSynchronous() && c.fact.ForfeitsTerm(c.arbiter.Policy())
}

// compareAndPromote checks this host's data for damage and compares it with that of the other candidates, waiting up to
// patience for silent ones. Then it starts the promotion, or steps down for a better host. It runs outside the loop.
func (c *controller) compareAndPromote(ctx context.Context, term uint64, useOwnDatastore bool, patience time.Duration) {
	if useOwnDatastore && c.journal.LoadOwnTerm() < term && c.comparer.ReplicaIsNewer(ctx, patience) {
		useOwnDatastore = false
	}
	var damage string
	if useOwnDatastore {
		damage = c.comparer.CheckBeforeStart(ctx)
	}
	deadline := c.clock() + patience
	outdated := c.comparer.CompareData(ctx, term, useOwnDatastore, patience)
	var successor lease.Verdict
	if damage != "" && outdated == nil {
		successor = c.awaitSuccessor(ctx, deadline)
	}
	c.runInLoop(ctx, func() {
		switch {
		case ctx.Err() != nil: // a demotion has aborted the comparison
		case outdated != nil:
			c.step(c.runCtx, stepDownFor(term, outdated))
		case successor.Node != "":
			// After a blackout the successor may lack the last writes. Unless it is ahead, clear due, so that it can
			// replicate those that are still readable.
			c.dataCheck.due.Store(successor.Revision > c.lastOwnRevision())
			c.step(c.runCtx, lease.StepDown{Term: term, To: successor.Node, Why: damage, Automatic: true})
		default:
			c.startPromotion(term, useOwnDatastore)
		}
	})
}

// startPromotion marks the data check as passed, which allows the units to start, and has the executor promote this host.
func (c *controller) startPromotion(term uint64, useOwnDatastore bool) {
	c.dataCheck.passed = true
	if c.journal.LoadOwnTerm() != term { // units must wait until the takeover has put the datastore in place
		if err := c.host.LeaseFile.BarUnits(true); err != nil {
			c.log.Warn("the control plane is not kept from starting before its datastore is in place", "err", err)
		}
	}
	if c.dataCheck.due.Swap(false) {
		c.writeLeaseFile(term, c.holder.Deadline())
	}
	c.log.Info("promoting this host", "term", term)
	c.executor.promote(term, useOwnDatastore)
}

// stepDownFor returns the event that gives term to the host with newer data.
func stepDownFor(term uint64, outdated *readiness.Outdated) lease.StepDown {
	return lease.StepDown{Term: term, To: outdated.Node, Why: outdated.String(), Automatic: true}
}

// awaitSuccessor returns the standby that would get the next term if this host gave its own back; the zero value = none.
// It waits for one until deadline, but gives up at once in a pause, or if no other host is recorded as in sync.
func (s *Supervisor) awaitSuccessor(ctx context.Context, deadline lease.Time) lease.Verdict {
	renew := s.controller.timings.RenewInterval()
	deadline = max(deadline, s.cluster.Clock()+2*renew) // leave the standbys time to report
	for {
		state := s.cluster.Quorum.State()
		inSync, _ := state.Synced()
		otherInSync := slices.ContainsFunc(inSync, func(node string) bool { return node != s.node })
		if state.Pause.Phase != quorum.Running || !otherInSync {
			return lease.Verdict{}
		}
		forecast, _ := s.ForecastNow(ctx) // without an arbiter there is no successor
		successor := bestSuccessor(forecast.Verdicts)
		if successor.Node != "" || s.cluster.Clock() >= deadline || !wait.For(ctx, renew/2) {
			return successor
		}
	}
}

// bestSuccessor returns the standby with the newest replica among those that are ready, or are held back only because
// the holder may have newer data.
func bestSuccessor(verdicts []lease.Verdict) (successor lease.Verdict) {
	for _, v := range verdicts {
		if (v.Reason == "" || v.Reason == lease.ReasonAwaitsNewer) && v.Revision > successor.Revision {
			successor = v
		}
	}
	return successor
}

// checkRewind steps down if this master's datastore was replaced by an older one while it ran. In a pause, or if no
// other host has newer data, the master stays: the standbys then replicate the older datastore and report the loss.
func (s *Supervisor) checkRewind(ctx context.Context) {
	if s.cluster.Phase() != lease.Master || !s.host.Source.Rewound() {
		return
	}
	if state := s.cluster.Quorum.State(); state.Pause.Phase == quorum.Running && s.readiness.NeedsComparison(state.Term, true) {
		if outdated := s.readiness.CompareData(ctx, state.Term, true, 0); outdated != nil {
			s.controller.dataCheck.due.Store(true)
			s.Post(ctx, stepDownFor(state.Term, outdated))
			return
		}
	}
	s.host.Source.AcceptRewind()
}
