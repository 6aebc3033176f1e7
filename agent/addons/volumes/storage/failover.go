package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// A record that [plan.Record.StandsBy] has a second goroutine beside its worker: the guard, which notices a drain. With
// [plan.AutoFailover] it also tells the primary which pods its lease covers. While the primary is unreachable, the guard
// asks the voters whether the lease has expired, and then asks the worker to begin the failover.

const (
	// resendPodsEvery repeats the list for a host whose agent has forgotten it.
	resendPodsEvery = time.Minute
	// drainPoll repeats the look for a drain, which may have met other work.
	drainPoll = time.Minute
	// unsuitablePoll is the shortest pause between two checks of a host that lacks what the pods need.
	unsuitablePoll = 20 * time.Second
	// revokeLimit is how long a failover waits for the voters to save the revocation.
	revokeLimit = time.Minute
	// guardLimit is how long the end of an operation waits for the guard's next check.
	guardLimit = 10 * time.Second
)

// syncGuard makes sure that a worker has a guard exactly while a host stands by for its record. The guard is the
// goroutine that watches the primary and requests the failover. A running guard is woken when the record's revision or
// one of its pods changes.
func (c *Controller) syncGuard(w *worker, stored *Stored) {
	switch {
	case stored.StandsBy() && w.stopGuard == nil:
		ctx, cancel := context.WithCancel(c.ctx)
		w.stopGuard = cancel
		c.wg.Go(func() { c.runGuard(ctx, w) })
	case !stored.StandsBy() && w.stopGuard != nil:
		w.stopGuard()
		w.stopGuard = nil
		w.discardFailoverRequest()
		c.updateState(w, func(state *workerState) { state.guard = guardReport{} })
	case stored.StandsBy() && w.guardedRevision != stored.stamp.Revision:
		wait.Wake(w.wakeGuard)
	}
	w.guardedRevision = stored.stamp.Revision
}

// wakeGuards makes all guards, the goroutines that decide on automatic failovers, check their volumes now.
func (c *Controller) wakeGuards() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.workers {
		wait.Wake(w.wakeGuard)
	}
}

// guardReport is the last finding of a guard.
type guardReport struct {
	at       time.Time // when the check began
	host     string    // the primary that was checked; empty before the first check
	alive    bool      // whether that host answered
	decision plan.Decision
	since    time.Time // since when the decision has been to wait

	diskFailedAt time.Time // since when that host answers with a failed disk; else zero
}

// runGuard checks a volume until ctx ends. When the volume is to move, it tells the worker.
func (c *Controller) runGuard(ctx context.Context, w *worker) {
	pods := c.watchPods(ctx, w.name)
	for ctx.Err() == nil {
		state := c.stateOf(w.name)
		// Idle during a failover, and during a restore of the cluster.
		if state.record.RevokesLease() || !state.record.StandsBy() || c.suspended.Load() {
			wait.On(ctx, w.wakeGuard)
			continue
		}
		nextLook := drainPoll
		if c.noticeDrain(ctx, &state.record) { // The move may be refused, and possible a moment later.
			nextLook = refusalPause
		}
		if !state.record.NeedsLease() {
			w.discardFailoverRequest()
			c.updateState(w, func(state *workerState) { state.guard = guardReport{} })
			pods.sleep(ctx, nextLook, w.wakeGuard)
			continue
		}
		report := c.checkPrimary(ctx, state)
		if ctx.Err() != nil {
			return
		}
		c.updateState(w, func(state *workerState) { state.guard = report })
		w.discardFailoverRequest() // The new report replaces any request that the worker has not acted on.
		// The primary is silent or has a failed disk, and nothing blocks the failover.
		shouldFailOver := (!report.alive || !report.diskFailedAt.IsZero()) && !report.decision.Waits()
		if shouldFailOver {
			select {
			case w.failoverRequests <- report:
			case <-ctx.Done():
				return
			}
			c.Enqueue(w.name)
			wait.For(ctx, time.Second) // Gives the worker time to begin.
			continue
		}
		// Each check tells the primary that the copy is recent. If that lapsed in between, all voters would write.
		pods.sleep(ctx, time.Second/4+min(report.nextCheck(), state.record.AutoFailover.MaxLoss/4), w.wakeGuard)
	}
}

// checkPrimary checks a volume with automatic failover once. If the primary answers, it sends the primary the current
// list of pods to fence. Otherwise it decides whether the volume fails over now. The report says what blocks a
// failover, if anything, and since when.
func (c *Controller) checkPrimary(ctx context.Context, state workerState) guardReport {
	primary := state.record.Primary.Host
	report := guardReport{at: time.Now(), host: primary, alive: c.Hosts.Alive(primary)}
	if !report.alive {
		report.decision = c.observeAndDecide(ctx, state, plan.DecideFailover)
		// The decision examines the target last. Until then a new master could not tell whether the volume will move.
		if copied := state.record.Copy; copied != nil && Usable(c.Hosts, copied.Place.Host) && c.stateOf(state.record.Name).needsEarlyCheck() {
			_ = c.checkFailoverTarget(ctx, &state.record, copied.Place)
		}
	} else if err := c.prepareFailover(ctx, &state.record, state.revision); err != nil {
		report.decision = plan.Decision{Reason: plan.ReasonNotPrepared, Err: err}
	}
	if c.suspectsPrimaryDisk(state) {
		c.judgeFailedDisk(ctx, state, &report)
	}
	if report.decision.Waits() {
		report.since = time.Now()
		// If the last check was blocked too, keep its start time, unless the primary has come or gone since.
		if previous := state.guard; previous.decision.Waits() && previous.alive == report.alive {
			report.since = previous.since
		}
	}
	return report
}

// awaitGuard lets the guard check the pods that have just become ready. Otherwise the operation would end with a
// warning that is out of date. Nobody waits for the end of a failover.
func (t *Task) awaitGuard(ctx context.Context) {
	if !t.Record.NeedsLease() || !t.Record.ShouldRun() || t.Record.Work.Verb == api.VerbLost {
		return
	}
	since := time.Now()
	wait.Wake(t.worker.wakeGuard)
	for t.controller.stateOf(t.Record.Name).guard.at.Before(since) && time.Since(since) < guardLimit && wait.For(ctx, 100*time.Millisecond) {
	}
}

// needsEarlyCheck reports whether the target is unchecked, and was not tried a moment ago.
func (s workerState) needsEarlyCheck() bool {
	return !s.target.checked && time.Since(s.target.at) > watchEvery
}

// takeFailoverRequest removes and returns the guard's pending request to move the volume, if there is one.
func (w *worker) takeFailoverRequest() (guardReport, bool) {
	select {
	case request := <-w.failoverRequests:
		return request, true
	default:
		return guardReport{}, false
	}
}

// discardFailoverRequest drops the guard's pending request, if any, so that the worker does not act on it.
func (w *worker) discardFailoverRequest() { w.takeFailoverRequest() }

// nextCheck returns how long runGuard sleeps before it checks the primary again. While something blocks a failover
// (Waits), the checks back off in proportion to the time since the blockage began (g.since), up to resendPodsEvery.
// They back off more slowly if the primary is unreachable, because the failover is then needed. A lease that has yet to
// expire is polled without backoff.
func (g guardReport) nextCheck() time.Duration {
	switch {
	case !g.decision.Waits(): // Nothing blocks a failover, so only the primary's list of pods needs refreshing.
		return resendPodsEvery
	case g.decision.Reason == plan.ReasonLeaseHeld:
		return time.Second / 2
	}
	pause := time.Second/2 + time.Since(g.since)/20
	if g.alive {
		pause = time.Second + time.Since(g.since)/2
	}
	// That takes a person, and each check takes many requests from an API that other volumes need for their move.
	if errors.As(g.decision.Err, new(unsuitableError)) {
		pause = max(pause, unsuitablePoll)
	}
	return min(pause, resendPodsEvery)
}

// later returns the later of two times.
func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// beginFailover begins the failover that [Controller.runGuard] has requested, if any. It drops the request if the
// primary has changed or returned since, or the record no longer allows a failover. It reports whether it has changed
// the record, which the caller then saves.
func (t *Task) beginFailover() bool {
	request, requested := t.worker.takeFailoverRequest()
	if !requested ||
		request.host != t.Record.Primary.Host ||
		t.Hosts.Alive(t.Record.Primary.Host) != request.alive ||
		!t.Record.CanFailOver() {
		return false
	}
	t.updateState(func(state *workerState) { state.failoverBeganAt = time.Now() })
	t.controller.log.Warn("a host or its disk is lost: its volume moves",
		"volume", api.AppSubject(t.Record.Name), "from", t.Record.Primary.Host, "to", t.Record.Copy.Place.Host)
	t.Record.BeginFailover(request.decision.LastHeard, jobs.NewID())
	t.Record.Work.DiskFailed = request.alive
	return true
}

// revoke runs the first step of an automatic failover, which takes the lease from the primary. It saves the record on
// the voters: a voter whose saved record shows a failover in progress refuses to renew that lease. revoke retries until
// a majority has saved the record and confirms that the lease has expired. It fails at once if the primary is heard
// again.
func (t *Task) revoke(ctx context.Context) error {
	if offRevoke { // A test build turns this step off, to prove that the tests notice.
		return nil
	}
	if t.Record.Work.DiskFailed {
		return t.surrender(ctx)
	}
	return t.Retry(ctx, revokeLimit, func(ctx context.Context) error {
		if t.Hosts.Alive(t.Record.Primary.Host) {
			return wait.Permanent(hostReturnedError(t.Record.Primary.Host))
		}
		// Forget which hosts have failed, so that saveOnHosts tries them again.
		maps.DeleteFunc(t.worker.hostRecords, func(_ string, saved hostRecord) bool { return !saved.failedAt.IsZero() })
		if err := t.saveOnHosts(ctx); err != nil {
			return err
		}
		decision := t.controller.observeAndDecide(ctx, t.controller.stateOf(t.Record.Name), plan.DecideRevoked)
		// The lease had expired when the failover began. If it is held now, the primary has renewed it since.
		if decision.Reason == plan.ReasonLeaseHeld {
			return wait.Permanent(hostReturnedError(t.Record.Primary.Host))
		}
		return decision.Err // nil once a majority has confirmed
	})
}

// hostReturnedError is the failure of a failover whose old primary answers again.
func hostReturnedError(host string) error { return fmt.Errorf("%s is back, so nothing is moved", host) }

// confirmLoss fails if the old primary, or its kubelet, has returned during an automatic failover. It is called before
// the pods are deleted, so that they can continue, and again before the primary is switched.
func (t *Task) confirmLoss(ctx context.Context) error {
	switch {
	case !t.Record.Work.IsAutoFailover() || t.PrimaryIsOff():
		return nil
	case t.Record.Work.DiskFailed && t.Hosts.Alive(t.Record.Primary.Host):
		// The host may have booted, or started a pod, since the step Revoke.
		if err := t.surrender(ctx); err == nil || t.Hosts.Alive(t.Record.Primary.Host) {
			return err
		}
	case t.Hosts.Alive(t.Record.Primary.Host):
		return hostReturnedError(t.Record.Primary.Host)
	}
	// The agent is still silent, but the kubelet may run without it. A running kubelet renews its Node's Lease object.
	nodeLease, err := t.Kube.NodeLease(ctx, t.Record.Primary.Node)
	if err != nil {
		return err
	}
	// Fail if that renewal came well after the voters last heard the agent: the kubelet may have started unfenced pods.
	return plan.CheckKubelet(t.Record.Primary.Host, nodeLease.Written, t.Record.Work.LastHeard)
}

// settle is a step in the rollback of a failover. The failover may have force-deleted pods from Kubernetes whose
// processes still run on the primary, and a new pod would write to the same data. So settle waits, without a time
// limit, until the primary confirms that those processes have ended, or is known to be switched off. Only a test build
// sets offSettle, which skips the wait.
func (t *Task) settle(ctx context.Context) error {
	if offSettle { // only in the negative control
		return nil
	}
	for !t.PrimaryIsOff() {
		pods, err := t.podUIDs(ctx)
		if err == nil && t.Hosts.Alive(t.Record.Primary.Host) {
			// pods lists the pods that Kubernetes still knows. The step Release fails while any other pod uses the
			// data.
			if err = t.Hosts.Ask(ctx, t.Record.Primary.Host, steps.Release, steps.Args{Name: t.Record.Name, Pods: pods}, nil); err == nil {
				return nil
			}
			t.updateState(func(state *workerState) { state.progress = sanitize.Line(err.Error(), 500) })
		}
		if !wait.For(ctx, 2*time.Second) {
			return ctx.Err()
		}
	}
	return nil
}
