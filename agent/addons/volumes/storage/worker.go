package storage

import (
	"context"
	"errors"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// worker holds what the goroutine that reconciles one record keeps in memory.
type worker struct {
	name      string
	wake      chan struct{}
	wakeGuard chan struct{} // wakes its guard
	state     workerState   // guarded by Controller.mu

	hostRecords       map[string]hostRecord // by host
	nextCopyAt        time.Time             // of the next copy
	retryAt           time.Time             // of the next attempt after a failure
	copyFailures      int                   // of copies, in a row
	retireFailedAt    time.Time
	finished          bool      // work has ended since the workload was last maintained
	needsFinalCopy    bool      // it was stopped or removed, and what it wrote last is not copied yet
	targetSilentSince time.Time // of the copy target
	mayVerify         bool      // a scheduled copy has just ended, between hosts that can verify it
	verification      plan.Verification

	prefetchedAt   time.Time // see [Task.beginPrefetch]
	targetSoughtAt time.Time // see [Task.seekBetterTarget]
	leftCordonAt   time.Time // see [Task.leaveLongCordon]
	returnBeganAt  time.Time // see [Task.followUnusedCopy]
	useCheckedAt   time.Time // see [Task.useCheckDue]
	parkedSince    time.Time // see [Task.untilOverdue]
	homeOpenSince  time.Time // see [Task.returnHome]
	podWait        podWait
	heldAtBeat     *kube.NodeLease // see [Task.holdsRestart]
	refillFailures int
	primaryIsEmpty bool // see [Task.refillReplacement]

	failoverRequests chan guardReport   // from the guard; holds at most one
	stopGuard        context.CancelFunc // nil = it has no guard
	guardedRevision  steps.Revision     // of the record that the guard was last told of
}

// workerState is the part of a worker that other goroutines use, under the controller's lock.
type workerState struct {
	record        plan.Record // as it was last read
	verified      bool        // the disks have no newer one
	interrupt     context.CancelFunc
	progress      string    // what the step waits for
	cancelledBy   string    // the operator who wants the work ended
	copyCheckedAt time.Time // when the copy last equalled the data
	recheck       bool      // it has gone down or come up, so the data may have gone or returned
	copyErr       error
	retireErr     error      // of the last attempt to put a former primary's data aside
	retireHost    string     // that former primary
	missingClaims []string   // claims whose directory the last copy did not find
	deadMountOn   string     // the primary, if the last copy has found [steps.Facts.DeadMount]
	override      api.Remedy // the restore that succeeds after a recovery has failed
	examined      examination
	pressure      pressure
	departure     departure
	revisedAt     time.Time // when revision last changed, as it does with each step
	downReason    string    // why it does not run
	downChecks    int       // how many checks in a row have found it down

	recoveryFailedAt time.Time // when a recovery from the copy last failed

	revision        steps.Revision // of record
	guard           guardReport
	target          targetReport
	chosenTarget    string    // the copy target that this pass has chosen, and record lacks
	failoverBeganAt time.Time // when an automatic failover last began
	copies          copyReport
	noRoomToStage   bool // the second host has no room to prepare a failover
}

// forgetFailures lets a departure and a recovery be tried again at once, since the reason of their failure may be over.
func (s *workerState) forgetFailures() {
	s.recoveryFailedAt = time.Time{}
	if s.departure.cause == plan.ForDrain && !s.departure.isOpen() {
		s.departure = departure{}
	}
}

// Enqueue interrupts the worker of a record, so that it reads the record again. It starts a worker if there is none.
func (c *Controller) Enqueue(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w := c.workers[name]; w != nil {
		w.state.interrupt()
		wait.Wake(w.wake)
		return
	}
	if c.ctx.Err() != nil || c.workloadOf(name) == nil {
		return
	}
	w := &worker{
		name:             name,
		wake:             make(chan struct{}, 1),
		wakeGuard:        make(chan struct{}, 1),
		failoverRequests: make(chan guardReport, 1),
		state:            workerState{interrupt: func() {}},
		hostRecords:      map[string]hostRecord{},
	}
	w.nextCopyAt = time.Now().Add(time.Minute) // A new master has other things to do first.
	c.workers[name] = w
	c.wg.Go(func() { c.runWorker(w) })
}

// setSuspended stops all workers, or lets them continue.
func (c *Controller) setSuspended(suspended bool) {
	c.suspended.Store(suspended)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.workers {
		w.state.interrupt()
		wait.Wake(w.wake)
		wait.Wake(w.wakeGuard)
	}
}

// updateState changes the shared state of a worker, under the controller's lock.
func (c *Controller) updateState(w *worker, change func(*workerState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&w.state)
}

// stateOf returns a snapshot of a worker's shared state, or the zero value if the name has no worker.
func (c *Controller) stateOf(name string) workerState {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w := c.workers[name]; w != nil {
		return w.state
	}
	return workerState{}
}

// ErrGone means that a record has ended.
var ErrGone = errors.New("the application has no record any more")

// runPass calls reconcile once, with a context that other goroutines can cancel to interrupt it. It returns the results
// of reconcile, and whether it was interrupted. If the record is gone, it removes the worker from the controller,
// except after an interruption, which may mean that the record was just created again.
func (c *Controller) runPass(w *worker) (pause time.Duration, interrupted bool, err error) {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	c.updateState(w, func(state *workerState) {
		state.interrupt = cancel
		state.progress = ""
	})
	pause, err = c.reconcile(ctx, w)

	// Enqueue holds the same lock, so it either interrupts this worker in time or starts a new one.
	c.mu.Lock()
	defer c.mu.Unlock()
	interrupted = ctx.Err() != nil
	if errors.Is(err, ErrGone) && !interrupted {
		delete(c.workers, w.name)
	}
	return pause, interrupted, err
}

// runWorker reconciles one record again and again, until the record is deleted or the controller stops. Between two
// passes it sleeps as long as the pass has asked, or until it is woken. It backs off after errors.
func (c *Controller) runWorker(w *worker) {
	// An empty record has no automatic failover, so this stops the goroutine that watches the primary (the guard).
	defer c.syncGuard(w, new(Stored))
	backoff := wait.Backoff{First: time.Second / 2, Longest: longestAPIPause}
	for c.ctx.Err() == nil {
		pause, interrupted, err := c.runPass(w)
		c.NoteAccess("look after "+api.AppSubject(w.name), err)
		if steps.CodeOf(err) == steps.CodeOutdated {
			clear(w.hostRecords) // A host has a newer record, so ask them all again.
		}
		switch {
		case interrupted: // The record or a host has changed: start over at once, and let a failed copy be retried.
			w.retryAt = time.Time{}
			continue
		case errors.Is(err, ErrGone): // runPass has removed the worker.
			return
		case err != nil:
			c.Hosts.WarnOnce(api.AppSubject(w.name)+" cannot be reconciled", err)
			c.updateState(w, func(state *workerState) { state.progress = sanitize.Line(err.Error(), 500) })
			pause = backoff.Next()
		default:
			backoff.Reset()
		}
		if pause > 0 && wait.ForOr(c.ctx, pause, w.wake) {
			w.retryAt = time.Time{} // End the copy back-off: the pause is over, or a host or the record has changed.
		}
	}
}

// reconcile reads a worker's record, makes sure that Kubernetes and the hosts' disks agree on it, and then takes one
// action. It returns how long the worker may sleep, or [ErrGone] if the record no longer exists.
func (c *Controller) reconcile(ctx context.Context, w *worker) (time.Duration, error) {
	if c.suspended.Load() { // The cluster is being restored.
		return forever, nil
	}
	stored, err := c.load(ctx, w.name)
	if err != nil {
		return 0, err
	}
	// Hosts save the record on their disks too, and adoptNewestRecord can bring it back from there. So a missing
	// ConfigMap (IsNew) does not end the worker if the workload is a protected namespace (Persistent), or if its data
	// was hidden for a restore of the cluster (heldNames) and the hosts' records have not been checked since
	// (verified).
	justRestored := slices.Contains(c.heldNames, w.name) && !c.stateOf(w.name).verified
	if stored.IsNew() && !c.namesOf(w.name).Persistent && !justRestored {
		return 0, ErrGone
	}
	task := c.NewTask(stored)
	task.worker = w
	replaced, err := task.adoptNewestRecord(ctx)
	if err != nil {
		return 0, err
	}
	if replaced {
		return 0, nil // The next pass reads the new record at once.
	}
	// No host that answers has a newer record, so other goroutines may rely on this one.
	c.updateState(w, func(state *workerState) {
		state.record = stored.Clone()
		state.chosenTarget = ""
		if state.revision != stored.stamp.Revision || !state.verified {
			state.revisedAt = time.Now()
			wait.Wake(c.recordLoaded) // watchHosts looks at all records then
		}
		state.revision = stored.stamp.Revision
		state.verified = true
	})
	task.noteReplacedHosts()
	// Data that was hidden from pods during a restore of the cluster is now safe to use.
	if err := task.ReleaseData(ctx); err != nil {
		return 0, err
	}
	if err := task.saveOnHosts(ctx); err != nil {
		return 0, err
	}
	c.syncGuard(w, stored) // starts or stops watching the primary for an automatic failover
	return task.act(ctx)
}

// act takes the most urgent action for the record: it reacts to a lost host, begins to prefetch images, runs one step
// of the operation in progress, or does maintenance. It saves a changed record, and returns how long the worker may
// sleep.
func (t *Task) act(ctx context.Context) (time.Duration, error) {
	record := t.Record
	hosts := t.controller.hostStates(*record)
	// If the primary is off, HandleHostsOff begins a recovery, which starts the workload from its copy on another host.
	// After a failed recovery it would begin the next at once, so wait until RetryAfter has passed.
	untilNextRecovery := RetryAfter - time.Since(t.controller.stateOf(record.Name).recoveryFailedAt)
	if record.Work == nil && hosts.Off[record.Primary.Host] && untilNextRecovery > 0 {
		return untilNextRecovery, nil
	}
	if record.HandleHostsOff(t.workload, hosts, jobs.NewID()) {
		t.controller.log.Warn("a host of an application is off", "application", record.Name, "runs_on", record.Primary.Host)
		return 0, t.save(ctx)
	}
	// The guard, a goroutine that watches the primary, may have requested an automatic failover.
	if t.beginFailover() || t.leaveFullHost(ctx) || t.refillReplacement(ctx) {
		return 0, t.save(ctx)
	}
	for _, follow := range []func(context.Context) (bool, error){t.followPlannedStop, t.followUnusedCopy} {
		if changed, err := follow(ctx); err != nil {
			return 0, err
		} else if changed {
			return 0, t.save(ctx)
		}
	}
	if !record.Work.IsParked() {
		t.worker.parkedSince = time.Time{}
	} else if pause := t.untilOverdue(ctx); pause > 0 {
		return min(pause, waitingPoll), nil
	}
	if t.holdsRestart(ctx) {
		return watchEvery, nil
	}
	// With automatic failover, pull the container images on the copy target, so that a failover need not wait for them.
	bothUsable := hosts.Usable(record.Primary.Host) && hosts.Usable(record.CopyTarget.Host)
	pullBlocksFailover := hosts.Usable(record.CopyTarget.Host) && record.Pulls[record.CopyTarget.Host].Failed
	if (bothUsable || pullBlocksFailover) && t.beginPrefetch() {
		return 0, t.save(ctx)
	}
	if record.Work != nil {
		return 0, t.advanceWork(ctx)
	}

	// Tell Maintain, once, that an operation has just ended.
	t.Finished = t.worker.finished
	t.worker.finished = false
	changed, err := t.workload.Maintain(ctx, t)
	if err != nil {
		return 0, err
	}
	if changed || (bothUsable && t.seekBetterTarget(ctx)) {
		return 0, t.save(ctx)
	}
	pause, err := t.maintainCopies(ctx, hosts)
	if record.ReturnTo.Host != "" {
		pause = min(pause, waitingPoll)
	}
	if t.awaitsRefill() && t.worker.primaryIsEmpty {
		pause = min(pause, watchEvery)
	}
	if pullBlocksFailover {
		pause = min(pause, RetryAfter)
	}
	return pause, err
}

// advanceWork runs the current step of the record's work, and saves the outcome: the next step, or a rollback. If an
// operator has cancelled the work, it begins the rollback instead.
func (t *Task) advanceWork(ctx context.Context) error {
	w := t.worker
	work := t.Record.Work
	var cancelledBy string
	t.updateState(func(state *workerState) {
		cancelledBy = state.cancelledBy
		state.cancelledBy = ""
	})
	rollingBack := work.RollbackReason != "" // A rollback cannot be cancelled.
	if cancelledBy != "" && !rollingBack {
		t.Record.Cancel(t.workload, cancelledBy+" has stopped it")
		return t.save(ctx)
	}
	if work.Step() != plan.Await {
		w.podWait = podWait{}
	}
	err := t.runStep(ctx, work.Step())
	switch {
	case ctx.Err() != nil || steps.CodeOf(err) == steps.CodeOutdated:
		// An interruption, or a newer record on a host, is no failure of the work. The next pass reads the record again.
		return err
	case errors.Is(err, errStillWaiting):
		t.updateState(func(state *workerState) { state.progress = sanitize.Line(err.Error(), 500) })
		return t.maintainWhileWaiting(ctx)
	case err != nil:
		t.controller.log.Warn("the work on an application has failed", "application", w.name, "order", string(work.Verb), "step", work.Step(), "err", err)
		t.Record.Fail(t.workload, err.Error())
		if isDataDiskError(err, t.Record.Primary.Host) { // Only a scheduled copy raises the alarm.
			t.updateState(func(state *workerState) { state.recheck = true })
		}
		// Delay the next recovery from a host that is off. Automatic failovers have their own, shorter pause.
		if work.Verb == api.VerbLost && !work.IsAutoFailover() {
			t.updateState(func(state *workerState) { state.recoveryFailedAt = time.Now() })
		}
	case work.Step() == plan.Forget: // The step has deleted the record.
		return ErrGone
	default:
		t.Record.Advance(t.workload, t.Hosts.Now().UTC())
		w.finished = t.Record.Work == nil // Advance clears the work after its last step.
		// After an operation that has ended the pods, copy their last writes at once.
		if t.Record.Work == nil && !t.Record.ShouldRun() && plan.OperationOf(t.workload, work.Verb).CopiesAfterwards {
			w.nextCopyAt = time.Now()
			// A removed workload gets no scheduled copies, so request a last one, unless an update is unfinished
			// (PendingRelease): data that the update may have changed must not displace the good copy.
			w.needsFinalCopy = t.Record.PendingRelease == nil
		}
	}
	return t.save(ctx)
}

// HasWorker reports whether the named record has a worker. Every worker's state has an interrupt function.
func (c *Controller) HasWorker(name string) bool { return c.stateOf(name).interrupt != nil }

// Wake makes the worker of a record reconcile it again, without interrupting its current step.
func (c *Controller) Wake(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w := c.workers[name]; w != nil {
		wait.Wake(w.wake)
	}
}
