package storage

import (
	"context"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Limits of steps, for a slow card and a slow line.
const (
	APILimit   = 3 * time.Minute
	StopLimit  = 10 * time.Minute
	StartLimit = 15 * time.Minute
	pullLimit  = 2 * time.Hour
)

// object is one of Kubernetes, or a patch.
type object = map[string]any

// Task is one pass of a worker over its record. It may change the record, which is saved afterwards.
type Task struct {
	Record   *plan.Record // points into stored
	Kube     Kubernetes
	Hosts    Hosts
	VIP      string
	Finished bool // work has just ended

	controller *Term
	stored     *Stored
	worker     *worker
	workload   Workload
}

// NewTask returns a task for a record, with a worker state of its own.
func (t *Term) NewTask(s *Stored) *Task {
	return &Task{Record: &s.Record, Kube: t.Kube, Hosts: t.Hosts, VIP: t.VIP, controller: t, stored: s, worker: &worker{name: s.Name}, workload: t.workload(s.Name)}
}

// For returns a task of the same worker for a shallow copy of another version of the record.
func (t *Task) For(r *plan.Record) *Task {
	other := t.controller.NewTask(&Stored{Record: *r})
	other.worker = t.worker
	return other
}

// NewDraft begins to plan a request on a copy of the task's record.
func (t *Task) NewDraft(request Request) *Draft {
	clone := *t.stored
	clone.Record = t.Record.Clone()
	return t.controller.newDraft(request, &clone)
}

// PrimaryIsOff reports whether the host with the data is known to be switched off.
func (t *Task) PrimaryIsOff() bool { return t.controller.IsOff(t.Record) }

// save writes the task's record to Kubernetes.
func (t *Task) save(ctx context.Context) error { return t.controller.save(ctx, t.stored) }

// updateState changes the shared state of the task's worker, under the controller's lock.
func (t *Task) updateState(change func(*memo)) { t.controller.remember(t.worker, change) }

func (t *Task) do(ctx context.Context, step string) error {
	switch step {
	case plan.Stop:
		if err := t.confirmLoss(ctx); err != nil {
			return err
		}
		return t.Until(ctx, StopLimit, t.stop)
	case plan.Start:
		return t.Until(ctx, APILimit, func(ctx context.Context) error { return t.workload.Start(ctx, t) })
	case plan.Await:
		return t.workload.Await(ctx, t)
	case plan.CopyData:
		return t.copyTo(ctx, t.Record.Work.To)
	case plan.Back:
		return t.back(ctx)
	case plan.Activate:
		return t.activate(ctx)
	case plan.Switch:
		return t.confirmLoss(ctx)
	case plan.Revoke:
		return t.revoke(ctx)
	case plan.Settle:
		return t.settle(ctx)
	case plan.Purge:
		return t.purge(ctx)
	}
	err := t.workload.Do(ctx, t, step)
	if err != nil && ctx.Err() == nil && t.Record.Work.Prefetches() {
		t.Warn(t.Record.Work.To.Host + " has not fetched the images in advance: " + err.Error())
		return nil
	}
	return err
}

// UnknownStep is the failure for a step of a later release.
func UnknownStep(step string) error {
	return fmt.Errorf("the relevo of this master does not know the step %.30q: upgrade it", step)
}

// Until retries f, and shows its error meanwhile.
func (t *Task) Until(ctx context.Context, limit time.Duration, f func(context.Context) error) error {
	err := wait.Retry(ctx, limit, func() error {
		err := f(ctx)
		if err == nil || kube.Refused(err) || steps.CodeOf(err) == steps.CodeOutdated {
			return wait.Permanent(err)
		}
		t.updateState(func(m *memo) { m.note = sanitize.Line(err.Error(), 500) })
		return err
	})
	if err != nil && !wait.IsPermanent(err) && ctx.Err() == nil {
		return fmt.Errorf("%w; relevo gave up after %v", err, limit)
	}
	return err
}

// Warn adds a warning to the record.
func (t *Task) Warn(text string) {
	if text = sanitize.Line(text, 500); !slices.Contains(t.Record.Warnings, text) {
		t.Record.Warnings = append(t.Record.Warnings[max(0, len(t.Record.Warnings)-3):], text)
	}
}

// OnHost runs a step on a host.
func (t *Task) OnHost(ctx context.Context, at plan.Place, name string, args steps.Args, result any) error {
	args.Name, args.Disk, args.Revision = t.Record.Name, at.Disk, t.stored.stamp.Revision
	o := step.Order{Name: name, By: api.AppSubject(t.Record.Name) + "@" + t.Hosts.Self(), Question: slices.Contains([]string{steps.Look, steps.Give, steps.Take, steps.Keep}, name)}
	for begin := time.Now(); ; {
		warnings, err := t.Hosts.Do(ctx, at.Host, o, args, result)
		for _, text := range warnings {
			t.Warn(at.Host + " " + text)
		}
		if err == nil {
			return nil
		}
		if steps.CodeOf(err) != steps.CodeBusy || time.Since(begin) > api.StreamLimit || !wait.For(ctx, 2*time.Second) {
			return fmt.Errorf("%s: %w", at.Host, err)
		}
	}
}

// Directories returns those of some claims.
func (t *Task) Directories(selected func(plan.Claim) bool) (all []steps.Claim) {
	for _, c := range t.Record.Claims {
		if selected(c) {
			all = append(all, c.Claim)
		}
	}
	return all
}
