package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// This file has what happens while pods do not become ready: copies go on, and a failover is undone.

const (
	// startLimit is how long an operation waits for its pods, on a slow card and a slow line.
	startLimit = 15 * time.Minute
	// quietStart is how long starting pods have the disk to themselves.
	quietStart = 30 * time.Second
	// waitingPoll is the longest sleep of a worker whose pods are awaited.
	waitingPoll = 10 * time.Second
	// useCheckEvery is how often a host is asked about a copy on which no pod is known to have run.
	useCheckEvery = 30 * time.Second
	// returnAfter is how long pods get to start on a copy, even if their former host is back.
	returnAfter = 2 * time.Minute
)

// errStillWaiting interrupts the step Await, so that the worker can do other things.
var errStillWaiting = errors.New("its pods are not ready yet")

// podWait is the state of a step Await between its interruptions.
type podWait struct {
	since   time.Time
	yieldAt time.Time
	checkAt time.Time
	lastErr error
}

// check calls a check of the pods less often as the wait grows, and in between repeats its error. A check takes up
// to eight requests, which compete with the start of the pods.
func (w *podWait) check(ctx context.Context, check func(context.Context) error) error {
	if w.lastErr == nil || !time.Now().Before(w.checkAt) {
		w.lastErr = check(ctx)
		w.checkAt = time.Now().Add(min(time.Since(w.since)/5, waitingPoll))
	}
	return w.lastErr
}

// AwaitPods repeats check until the pods are ready. If the operation has nothing else to do, it returns in between
// with an error that the worker understands: one pod that crashes must not leave the others' data without copies.
func (t *Task) AwaitPods(ctx context.Context, check func(context.Context) error) error {
	work := t.Record.Work
	if !work.OnlyAwaitsPods() || plan.OperationOf(t.workload, work.Verb).Installs {
		return t.Retry(ctx, startLimit, check)
	}
	waiting := &t.worker.podWait
	if waiting.since.IsZero() {
		*waiting = podWait{since: time.Now(), yieldAt: time.Now().Add(quietStart)}
	}
	return t.Retry(ctx, startLimit, func(ctx context.Context) error {
		err := waiting.check(ctx, check)
		switch {
		case err == nil || wait.IsPermanent(err):
			return err
		case time.Since(waiting.since) > startLimit:
			return wait.Permanent(fmt.Errorf("%w; relevo gave up after %s", err, plan.FormatDuration(startLimit)))
		case !time.Now().Before(waiting.yieldAt) && !offYield:
			return wait.Permanent(fmt.Errorf("%w: %w", errStillWaiting, err))
		}
		return err
	})
}

// maintainWhileWaiting does one action for the copies, between two waits for the pods.
func (t *Task) maintainWhileWaiting(ctx context.Context) error {
	pause, err := t.maintainCopies(ctx, t.controller.hostStates(*t.Record))
	t.worker.podWait.yieldAt = time.Now().Add(min(max(pause, time.Second), waitingPoll))
	return err
}

// followUnusedCopy looks after a workload that has failed over, and has not started. It ends the way back as soon as
// the copy is used. Until then it begins the return once the former host can take the pods. It reports whether it has
// changed the record.
func (t *Task) followUnusedCopy(ctx context.Context) (bool, error) {
	record := t.Record
	if record.ReturnTo.Host == "" || record.CopiesForWork() {
		return false, nil
	}
	tooEarly := record.LastRecovery != nil && t.Hosts.Now().Sub(record.LastRecovery.At).Abs() < returnAfter
	mayReturn := !offReturn && !tooEarly && time.Since(t.worker.returnBeganAt) >= RetryAfter && record.CanReturn() && t.canTakeBack(ctx)
	used, err := t.podHasRun(ctx)
	if err != nil {
		return false, err
	}
	if !used && (mayReturn || t.useCheckDue()) {
		if used, err = t.hostSawUse(ctx); err != nil { // That must not hold up copies, or the next failover.
			t.Hosts.WarnOnce("cannot tell whether the copy of "+api.AppSubject(record.Name)+" is in use", err)
			return false, nil
		}
	}
	// In a pause the agent may be stopped, and would miss a pod that runs and is replaced.
	if used || t.Hosts.Paused() || !record.ShouldRun() {
		record.ReturnTo = plan.Place{}
		return true, nil
	}
	if !mayReturn {
		return false, nil
	}
	t.controller.log.Warn("the pods of a volume have not started after a failover: it returns",
		"volume", api.AppSubject(record.Name), "from", record.Primary.Host, "to", record.ReturnTo.Host)
	t.worker.returnBeganAt = time.Now()
	record.BeginReturn(t.workload, jobs.NewID())
	return true, nil
}

// podHasRun reports whether Kubernetes knows of a container that has started. If not, one may still run: the kubelet
// reports nothing until all pulls and hooks of a pod have ended.
func (t *Task) podHasRun(ctx context.Context) (bool, error) {
	pods, err := t.workload.Pods(ctx, t.Record)
	return slices.ContainsFunc(pods, hasRun) && !offUsedCopy, err
}

// useCheckDue reports whether it is time for hostSawUse, which reads the metadata of all files.
func (t *Task) useCheckDue() bool {
	recovery := t.Record.LastRecovery
	starting := recovery != nil && t.Hosts.Now().Sub(recovery.At).Abs() < quietStart
	return !starting && time.Since(t.worker.useCheckedAt) >= useCheckEvery && Usable(t.Hosts, t.Record.Primary.Host)
}

// hostSawUse asks the primary's disk and processes whether the copy was used. What they cannot rule out counts as a
// use. The disk remembers a write that no master has seen.
func (t *Task) hostSawUse(ctx context.Context) (bool, error) {
	facts, err := t.inspect(ctx, t.Record.Primary, steps.Args{CheckUse: true})
	t.worker.useCheckedAt = time.Now()
	return err == nil && !facts.Unused && !offUsedCopy && !offHostEvidence, err
}

// confirmUnused fails a return if the copy was used since it began. For other work it does nothing.
func (t *Task) confirmUnused(ctx context.Context) error {
	if !t.Record.Work.Returns || offLateStart {
		return nil
	}
	used, err := t.podHasRun(ctx)
	if err == nil && !used {
		used, err = t.hostSawUse(ctx)
	}
	if used {
		t.Record.ReturnTo = plan.Place{}
		return fmt.Errorf("a pod has started on %s, so it stays there", t.Record.Primary.Host)
	}
	return err
}

// hasRun reports whether a container of a pod has started. Init containers and Jobs serve nobody, so they count only
// by what they do with the data.
func hasRun(pod kube.Pod) bool {
	if isJobPod(pod) {
		return false
	}
	return pod.Ready() || slices.ContainsFunc(pod.Status.ContainerStatuses, func(status kube.ContainerStatus) bool {
		return status.ContainerID != "" || status.RestartCount > 0
	})
}

// canTakeBack reports whether both hosts of a return answer, and the former one takes pods and has ended its old ones.
func (t *Task) canTakeBack(ctx context.Context) bool {
	former := t.Record.ReturnTo
	if !Usable(t.Hosts, former.Host) || !Usable(t.Hosts, t.Record.Primary.Host) {
		return false
	}
	host, err := t.controller.schedulerView(ctx, t.Record, former)
	if err != nil || host.Unavailable != "" || host.Pinned != "" {
		return false
	}
	// The step Release fails while a pod uses the data.
	return t.Hosts.Ask(ctx, former.Host, steps.Release, steps.Args{Name: t.Record.Name}, nil) == nil
}

// whyNoCancel explains that a failover has moved the data, so that there is nothing to cancel, and what helps instead.
func whyNoCancel(record *plan.Record) string {
	moved := "its data has moved to " + record.Primary.Host + " already, and only its pods are awaited"
	if record.ReturnTo.Host != "" {
		return moved + "; unless one starts, it returns to " + record.ReturnTo.Host + " by itself when that host is back"
	}
	return moved + ": " + api.AppCommand("move", record.Name, "--to HOST") + " takes the present data elsewhere, and " +
		RestoreCommand(record.Name, " --dry-run") + " lists the earlier data"
}
