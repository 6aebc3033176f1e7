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
	ReplicaIsNewer(ctx context.Context, patience time.Duration) bool
	LacksReplica() bool
	CompareData(ctx context.Context, term uint64, own bool, patience time.Duration) *readiness.Outdated
	CheckBeforeStart(ctx context.Context) (damage string)
	ForgetDamage()
}

// dataCheck is the state of that comparison. The holder makes it, with its lease, so that it also works in a pause,
// with a lone voter and under an arbiter of an older release.
type dataCheck struct {
	// due keeps units from starting, and standbys from following: they would set their newer replicas aside.
	due    atomic.Bool
	passed bool               // once, since this agent started
	cancel context.CancelFunc // of the comparison under way
}

// abort ends the comparison under way. Its result is ignored.
func (d *dataCheck) abort() {
	if d.cancel != nil {
		d.cancel()
	}
}

// promoteIfNewest has the executor promote this host, or gives the term to a host with newer or undamaged data.
func (c *controller) promoteIfNewest(term uint64, own bool) {
	if c.data.due.Load() {
		c.comparer.ForgetDamage()
	}
	if !c.data.due.Load() || !c.comparer.NeedsComparison(term, own) {
		c.startPromotion(term, own)
		return
	}
	patience := c.timings.Blackout()
	if own && c.data.passed { // no card was swapped under this agent
		patience = 0
	}
	ctx, cancel := context.WithCancel(c.base)
	c.data.cancel = cancel
	c.calls.Go(func() {
		defer cancel()
		if own && c.journal.Own() < term && c.comparer.ReplicaIsNewer(ctx, patience) {
			own = false
		}
		var damage string
		if own {
			damage = c.comparer.CheckBeforeStart(ctx)
		}
		deadline := c.clock() + patience
		outdated := c.comparer.CompareData(ctx, term, own, patience)
		var successor lease.Verdict
		if damage != "" && outdated == nil {
			successor = c.awaitSuccessor(ctx, deadline)
		}
		c.runInLoop(ctx, func() {
			switch {
			case ctx.Err() != nil:
			case outdated != nil:
				c.step(c.base, yieldTo(term, outdated))
			case successor.Node != "":
				// After a blackout the successor lacks the last writes. It may fetch those that can still be read.
				c.data.due.Store(successor.Revision > c.lastOwnRevision())
				c.step(c.base, lease.StepDown{Term: term, To: successor.Node, Why: damage, Automatic: true})
			default:
				c.startPromotion(term, own)
			}
		})
	})
}

func (c *controller) startPromotion(term uint64, own bool) {
	c.data.passed = true
	if c.data.due.Swap(false) {
		c.writeLeaseNote(term, c.holder.Deadline())
	}
	c.log.Info("promoting this host", "term", term)
	c.executor.promote(term, own)
}

func yieldTo(term uint64, o *readiness.Outdated) lease.StepDown {
	return lease.StepDown{Term: term, To: o.Newer, Why: o.String(), Automatic: true}
}

// awaitSuccessor returns the standby that would get the next term if this host gave its own back; the zero value = none.
// Until the deadline it waits for one that was in sync.
func (s *Supervisor) awaitSuccessor(ctx context.Context, deadline lease.Time) lease.Verdict {
	renew := s.controller.timings.Renew()
	deadline = max(deadline, s.cluster.Clock()+2*renew) // for the next reports
	for {
		state := s.cluster.Quorum.State()
		inSync, _ := state.Synced()
		if state.Pause.Phase != quorum.Running || !slices.ContainsFunc(inSync, func(node string) bool { return node != s.node }) {
			return lease.Verdict{}
		}
		f, _ := s.ForecastNow(ctx) // without an arbiter there is no successor
		if successor := successorIn(f.Verdicts); successor.Node != "" || s.cluster.Clock() >= deadline || !wait.For(ctx, renew/2) {
			return successor
		}
	}
}

// successorIn returns the standby with the newest replica among those that are ready, or only wait for the holder.
func successorIn(verdicts []lease.Verdict) (successor lease.Verdict) {
	for _, v := range verdicts {
		if (v.Reason == "" || v.Reason == lease.ReasonAwaitsNewer) && v.Revision > successor.Revision {
			successor = v
		}
	}
	return successor
}

// checkRewind hands over if the datastore was replaced by an older one under this master. In a pause nothing may stop
// it, so the standbys follow it and report the loss.
func (s *Supervisor) checkRewind(ctx context.Context) {
	if s.cluster.Phase() != lease.Master || !s.host.Source.Rewound() {
		return
	}
	if state := s.cluster.Quorum.State(); state.Pause.Phase == quorum.Running && s.readiness.NeedsComparison(state.Term, true) {
		if outdated := s.readiness.CompareData(ctx, state.Term, true, 0); outdated != nil {
			s.controller.data.due.Store(true)
			s.Post(ctx, yieldTo(state.Term, outdated))
			return
		}
	}
	s.host.Source.AcceptRewind()
}
