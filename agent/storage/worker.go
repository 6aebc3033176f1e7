package storage

import (
	"context"
	"errors"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// worker is what the master knows of an application beside its record. One worker reconciles it.
type worker struct {
	name string
	wake chan struct{}
	look chan struct{} // wakes its guard
	memo               // under term.mu

	witnesses    map[string]witness // by host
	due          time.Time          // of the next copy
	retry        time.Time          // of the next attempt after a failure
	failures     int                // of copies, in a row
	gaveUp       time.Time          // when a return last failed
	retireFailed time.Time
	finished     bool      // work has ended since the workload was last maintained
	last         bool      // it was stopped or removed, and what it wrote last is not copied yet
	secondAway   time.Time // since when the second host is silent

	failoverRequests chan guarded       // from the guard; holds at most one
	endGuard         context.CancelFunc // nil = it has no guard
	guarding         steps.Revision     // of the record that the guard was last told of
}

type memo struct {
	record       plan.Record // as it was last read
	consulted    bool        // the disks have no newer one
	interrupt    context.CancelFunc
	note         string    // what the step waits for
	stopBy       string    // the operator who wants the work ended
	checked      time.Time // when the copy last equalled the data
	recheck      bool      // it has gone down or come up, so the data may have gone or returned
	copyErr      error
	missing      []string // claims whose directory the last copy did not find
	restoreFlags string   // what a restore needs after a return has failed
	down         string   // why it does not run
	downFor      int      // so many looks in a row have found that

	revision  steps.Revision // of record
	guarded   guarded
	attempted time.Time     // when an automatic failover last began
	interval  time.Duration // between the last frequent copy and the next
	unstaged  bool          // the second host has no room to prepare a failover
}

// Enqueue makes an application read its record again, and starts its worker if it has none.
func (t *Term) Enqueue(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.workers[name]; a != nil {
		a.interrupt()
		wait.Wake(a.wake)
		return
	}
	if t.ctx.Err() != nil || t.workload(name) == nil {
		return
	}
	a := &worker{name: name, wake: make(chan struct{}, 1), look: make(chan struct{}, 1), failoverRequests: make(chan guarded, 1), memo: memo{interrupt: func() {}}, witnesses: map[string]witness{}}
	a.due = time.Now().Add(time.Minute) // A new master has other things to do first.
	t.workers[name] = a
	t.wg.Go(func() { t.runWorker(a) })
}

// suspend stops all workers, or lets them continue.
func (t *Term) suspend(suspended bool) {
	t.suspended.Store(suspended)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.workers {
		a.interrupt()
		wait.Wake(a.wake)
		wait.Wake(a.look)
	}
}

func (t *Term) remember(a *worker, change func(*memo)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&a.memo)
}

func (t *Term) memoOf(name string) memo {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.workers[name]; a != nil {
		return a.memo
	}
	return memo{}
}

// ErrGone means that a record has ended.
var ErrGone = errors.New("the application has no record any more")

// runWorker reconciles an application until it is gone.
func (t *Term) runWorker(a *worker) {
	defer t.setGuard(a, new(Stored))
	backoff := wait.Backoff{First: time.Second / 2, Longest: 30 * time.Second}
	for t.ctx.Err() == nil {
		ctx, cancel := context.WithCancel(t.ctx)
		t.remember(a, func(m *memo) { m.interrupt, m.note = cancel, "" })
		pause, err := t.reconcile(ctx, a)
		t.mu.Lock()
		interrupted := ctx.Err() != nil
		gone := errors.Is(err, ErrGone) && !interrupted // Else it was just installed again.
		if gone {
			delete(t.workers, a.name)
		}
		t.mu.Unlock()
		cancel()
		if steps.CodeOf(err) == steps.CodeOutdated {
			clear(a.witnesses)
		}
		switch {
		case gone:
			return
		case interrupted:
			a.retry = time.Time{}
			continue
		case err != nil:
			t.Hosts.WarnOnce("the application "+a.name+" cannot be reconciled", err)
			t.remember(a, func(m *memo) { m.note = sanitize.Line(err.Error(), 500) })
			pause = backoff.Next()
		default:
			backoff.Reset()
		}
		if pause > 0 && wait.ForOr(t.ctx, pause, a.wake) {
			a.retry = time.Time{} // It is over, a host has come back, or an operator has changed something.
		}
	}
}

// reconcile does the next thing that an application needs, and returns how long nothing else is due.
func (t *Term) reconcile(ctx context.Context, a *worker) (time.Duration, error) {
	if t.suspended.Load() {
		return forever, nil
	}
	s, err := t.load(ctx, a.name)
	if err != nil {
		return 0, err
	}
	// One that was installed before a restore of the cluster continues, even if the backup is older than it.
	// The volumes of a namespace outlive its record in any case.
	if s.IsNew() && !t.names(a.name).Persistent && (!slices.Contains(t.held, a.name) || t.memoOf(a.name).consulted) {
		return 0, ErrGone
	}
	task := t.NewTask(s)
	task.worker = a
	if replaced, err := task.consult(ctx); replaced || err != nil {
		return 0, err
	}
	t.remember(a, func(m *memo) { m.record, m.revision, m.consulted = s.Clone(), s.stamp.Revision, true })
	wait.Wake(t.added)
	if err := task.ReleaseData(ctx); err != nil {
		return 0, err
	}
	if err := task.publish(ctx); err != nil {
		return 0, err
	}
	t.setGuard(a, s)
	b := t.hostStates(s.Record)
	rest := RetryAfter - time.Since(a.gaveUp)
	switch {
	case s.Work == nil && b.Off[s.On.Host] && rest > 0:
		return rest, nil
	case s.React(task.workload, b, jobs.NewID()):
		t.log.Warn("a host of an application is off", "application", a.name, "runs_on", s.On.Host)
		return 0, t.save(ctx, s)
	case task.beginFailover(), b.Alive[s.On.Host] && b.Alive[s.Second.Host] && s.BeginPrefetch(jobs.NewID()):
		return 0, t.save(ctx, s)
	case s.Work != nil:
		return 0, task.work(ctx)
	}
	task.Finished, a.finished = a.finished, false
	if changed, err := task.workload.Maintain(ctx, task); err != nil {
		return 0, err
	} else if changed {
		return 0, t.save(ctx, s)
	}
	return task.routine(ctx, b)
}

// work runs one step, and records its end.
func (t *Task) work(ctx context.Context) error {
	a, w := t.worker, t.Record.Work
	var stopBy string
	t.controller.remember(a, func(m *memo) { stopBy, m.stopBy = m.stopBy, "" })
	if stopBy != "" && w.Undoes == "" {
		t.Record.Cancel(t.workload, stopBy+" has stopped it")
		return t.save(ctx)
	}
	err := t.do(ctx, w.Step())
	switch {
	case ctx.Err() != nil || steps.CodeOf(err) == steps.CodeOutdated:
		return err
	case err != nil:
		t.controller.log.Warn("the work on an application has failed", "application", a.name, "order", string(w.Verb), "step", w.Step(), "err", err)
		t.Record.Fail(t.workload, err.Error())
		if w.Verb == api.VerbLost && !w.Automatic() {
			a.gaveUp = time.Now()
		}
	case w.Step() == plan.Forget:
		return ErrGone
	default:
		t.Record.Advance(t.workload, t.Hosts.Now().UTC())
		a.finished = t.Record.Work == nil
		if t.Record.Work == nil && !t.Record.Runs() && plan.OperationOf(t.workload, w.Verb).CopiesAfterwards {
			a.due, a.last = time.Now(), t.Record.Half == nil
		}
	}
	return t.save(ctx)
}

// Watches reports whether a record has a worker.
func (t *Term) Watches(name string) bool { return t.memoOf(name).interrupt != nil }

// Wake has a record maintained, without interrupting its work.
func (t *Term) Wake(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.workers[name]; a != nil {
		wait.Wake(a.wake)
	}
}
