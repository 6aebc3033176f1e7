package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Limits of steps, for a slow card and a slow line.
const (
	APILimit  = 3 * time.Minute
	StopLimit = 10 * time.Minute
	pullLimit = 2 * time.Hour
)

// object is a Kubernetes object or patch, ready for JSON.
type object = map[string]any

// Task is one pass of a worker over its record. It may change the record, which is saved afterwards.
type Task struct {
	Record   *plan.Record // points into stored
	Kube     Kubernetes
	Hosts    Hosts
	VIP      string
	Finished bool // work has just ended

	controller *Controller
	stored     *Stored
	worker     *worker
	workload   Workload
}

// NewTask returns a task for a record, with a worker state of its own.
func (c *Controller) NewTask(stored *Stored) *Task {
	return &Task{
		Record:     &stored.Record,
		Kube:       c.Kube,
		Hosts:      c.Hosts,
		VIP:        c.VIP,
		controller: c,
		stored:     stored,
		worker:     &worker{name: stored.Name},
		workload:   c.workloadOf(stored.Name),
	}
}

// WithRecord returns a task for calling Task methods on another version of t's record, such as one read from a host's
// disk. The new task has a shallow copy of that record, and shares t's worker. It is not meant to be saved, since it
// has neither a revision nor the ConfigMap's resourceVersion.
func (t *Task) WithRecord(record *plan.Record) *Task {
	other := t.controller.NewTask(&Stored{Record: *record})
	other.worker = t.worker
	other.stored.stamp.Cluster = t.stored.stamp.Cluster
	return other
}

// NewDraft begins to plan a request on a copy of the task's record.
func (t *Task) NewDraft(request Request) *Draft {
	clone := *t.stored
	clone.Record = t.Record.Clone()
	return t.controller.newDraft(request, &clone)
}

// PrimaryIsOff reports whether the host with the data is known to be switched off.
func (t *Task) PrimaryIsOff() bool { return t.controller.PrimaryIsOff(t.Record) }

// save writes the task's record to Kubernetes.
func (t *Task) save(ctx context.Context) error { return t.controller.save(ctx, t.stored) }

// updateState changes the shared state of the task's worker, under the controller's lock.
func (t *Task) updateState(change func(*workerState)) { t.controller.updateState(t.worker, change) }

// runStep carries out one step of the record's work. Steps that storage does not know go to the workload.
func (t *Task) runStep(ctx context.Context, step string) error {
	switch step {
	case plan.Stop:
		// An automatic failover is abandoned if the lost primary has returned. For other work this check does nothing.
		if err := t.confirmLoss(ctx); err != nil {
			return err
		}
		if err := t.confirmUnused(ctx); err != nil {
			return err
		}
		if err := t.Retry(ctx, StopLimit, t.stopPods); err != nil {
			return err
		}
		return t.confirmUnused(ctx) // Only now can no container start any more.
	case plan.Start:
		return t.Retry(ctx, APILimit, func(ctx context.Context) error { return t.workload.Start(ctx, t) })
	case plan.Await:
		if err := t.workload.Await(ctx, t); err != nil {
			return err
		}
		t.awaitGuard(ctx)
		return nil
	case plan.Overdue: // Task.act has waited.
		return nil
	case plan.CopyData:
		release, ok := t.controller.awaitCopyTurn(ctx, t.Record)
		if !ok {
			return ctx.Err()
		}
		defer release()
		if t.Record.Work.IsDeparture() {
			return t.copyBeforeStop(ctx)
		}
		return t.copyTo(ctx, t.Record.Work.Target)
	case plan.Back:
		return t.rollBackData(ctx)
	case plan.Activate:
		return t.activate(ctx)
	case plan.Switch: // Only a last check: Record.Advance changes the primary after this step.
		return cmp.Or(t.confirmTarget(ctx), t.confirmLoss(ctx))
	case plan.Revoke:
		return t.revoke(ctx)
	case plan.Settle:
		return t.settle(ctx)
	case plan.Discard:
		return t.discard(ctx)
	case plan.Purge:
		return t.purge(ctx)
	}
	err := t.workload.Do(ctx, t, step)
	// Fetching images in advance is optional, so its failure is only a warning.
	if err != nil && ctx.Err() == nil && t.Record.Work.IsPrefetch() {
		t.Warn(t.Record.Work.Target.Host + " has not fetched the images in advance: " + err.Error())
		return nil
	}
	return err
}

// UnknownStep returns the error for a step that a newer release of relevo has written into a record.
func UnknownStep(step string) error {
	return fmt.Errorf("relevo on the master does not know the step %.30q: upgrade it", step)
}

// Retry calls attempt until it succeeds, fails permanently, or the limit has passed. Meanwhile its last error is shown
// as the progress of the work.
func (t *Task) Retry(ctx context.Context, limit time.Duration, attempt func(context.Context) error) error {
	err := wait.Retry(ctx, limit, func() error {
		err := attempt(ctx)
		// Another attempt is useless if Kubernetes rejects the request as invalid, or a host has a newer record.
		if err == nil || kube.Refused(err) || steps.CodeOf(err) == steps.CodeOutdated {
			return wait.Permanent(err) // Ends the retries; nil stays nil.
		}
		if lost := t.checkMoveHasPrimary(); lost != nil {
			return wait.Permanent(lost)
		}
		t.updateState(func(state *workerState) { state.progress = sanitize.Line(err.Error(), 500) })
		return err
	})
	if err != nil && !wait.IsPermanent(err) && ctx.Err() == nil {
		return fmt.Errorf("%w; relevo gave up after %s", err, plan.FormatDuration(limit))
	}
	return err
}

// maxWarnings keeps a record small.
const maxWarnings = 4

// Warn adds a warning to the record, which keeps the last maxWarnings different ones.
func (t *Task) Warn(text string) {
	text = sanitize.Line(text, 500)
	if !slices.Contains(t.Record.Warnings, text) {
		t.Record.Warnings = append(t.Record.Warnings[max(0, len(t.Record.Warnings)-maxWarnings+1):], text)
	}
}

// RunOnHost runs a step of package steps as root on a host, and decodes its result. It adds the step's warnings to the
// record, and retries while an earlier step is still busy there.
func (t *Task) RunOnHost(ctx context.Context, place plan.Place, name string, args steps.Args, result any) error {
	args.Name = t.Record.Name
	args.Disk = place.Disk
	// A host that has saved a later revision refuses the step, so an outdated record cannot harm its data.
	args.Revision = t.stored.stamp.Revision
	// Question marks the steps that change no data in use. They are left out of the audit log.
	order := step.Order{
		Name:     name,
		By:       api.AppSubject(t.Record.Name) + "@" + t.Hosts.Self(),
		Question: slices.Contains([]string{steps.Look, steps.Give, steps.Take, steps.Keep, steps.Attest, steps.Verify}, name),
	}
	// The two ends of a transfer have to begin together, and have had the turn of their copy.
	paired := slices.Contains([]string{steps.Give, steps.Take, steps.Back, steps.Attest, steps.Verify}, name)
	begin := time.Now()
	for {
		release := func() {}
		if !paired {
			release = t.controller.takeStepTurn(ctx, t.Record)
		}
		warnings, err := runWhileUsable(ctx, t.Hosts, place.Host, order, args, result)
		release()
		for _, text := range warnings {
			t.Warn(place.Host + " " + text)
			t.noteAside(place.Host, text)
		}
		if err == nil {
			return nil
		}
		if steps.CodeOf(err) == steps.CodeDisk {
			return dataDiskError{place.Host, err.Error()}
		}
		if steps.CodeOf(err) != steps.CodeBusy || time.Since(begin) > api.StreamLimit || !wait.For(ctx, 2*time.Second) {
			return fmt.Errorf("%s: %w", place.Host, err)
		}
	}
}

// ClaimDirectories returns the names and paths of the selected claims, as arguments for a step.
func (t *Task) ClaimDirectories(selected func(plan.Claim) bool) (all []steps.Claim) {
	for _, claim := range t.Record.Claims {
		if selected(claim) {
			all = append(all, claim.Claim)
		}
	}
	return all
}
