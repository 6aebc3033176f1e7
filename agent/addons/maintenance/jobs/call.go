package jobs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Units runs steps on this board; see [step.Units].
type Units interface {
	Begin(ctx context.Context, o step.Order) (began bool, err error)
	Await(ctx context.Context, id string) (step.Outcome, error)
	Stop(ctx context.Context, id string) error
}

// How long a board may be silent.
const (
	patience         = 90 * time.Second // a restart of its agent, or a short power cut
	bootPatience     = 10 * time.Minute // it has said that it boots, and may check its card
	questionPatience = 3 * time.Second  // a person waits
	refusalPatience  = 30 * time.Second // it has joined a moment ago, and does not know the members yet
)

const callLimit = 10 * time.Second

// maxCalls run to one host at once. A call waits for its step, and those of many volumes would take all connections,
// so that the renewal of the master's lease had none.
const maxCalls = 10

// ErrSilent means that a board has given no outcome.
var ErrSilent = errors.New("it does not answer")

// Ask has a board carry out a step that changes nothing, and decodes the answer.
func (r *Runner) Ask(ctx context.Context, node, name string, args, answer any) error {
	_, err := r.runSingleStep(ctx, node, step.Order{Name: name, Question: true}, questionPatience, args, answer)
	return err
}

// Do has a board carry out a step outside any job, and returns its warnings. o has its name, and who orders it. The
// step is stopped when ctx ends.
func (r *Runner) Do(ctx context.Context, node string, o step.Order, args, answer any) (warnings []string, err error) {
	return r.runSingleStep(ctx, node, o, patience, args, answer)
}

// Depart gives a host a step that shuts it down, and waits until its agent has ended or ctx has. It returns nil if the
// host has announced the shutdown, and no failure since. On this host it returns at the announcement.
func (r *Runner) Depart(ctx context.Context, node string, o step.Order) error {
	o.ID = NewID()
	announced := false
	for heard := time.Now(); ; {
		out, err := r.call(ctx, node, o)
		switch {
		case announced && (err != nil || ctx.Err() != nil), out.Away && node == r.node:
			return nil
		case out.Ended():
			return errors.New(out.Note)
		case ctx.Err() != nil, err != nil && time.Since(heard) > questionPatience:
			return ErrSilent
		case err == nil:
			heard, announced = time.Now(), out.Away
		}
		wait.For(ctx, step.AwaitLimit/4)
	}
}

func (r *Runner) runSingleStep(ctx context.Context, node string, o step.Order, patience time.Duration, args, answer any) (_ []string, err error) {
	if o.Args, err = json.Marshal(args); err != nil {
		return nil, err
	}
	o.ID = NewID()
	out, err := r.runUntilEnded(ctx, node, o, patience, func(api.StepProgress) {})
	if o.Stop = ctx.Err() != nil; o.Stop {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = r.call(last, node, o) // else it ends by itself
	}
	if err == nil && answer != nil {
		err = json.Unmarshal(out.Answer, answer)
		sanitize.All(answer, sanitize.MaxItems)
	}
	return out.Warnings, err
}

// runUntilEnded gives a step to a board until that tells its end. node "" is whichever is the master.
func (r *Runner) runUntilEnded(ctx context.Context, node string, o step.Order, patience time.Duration, show func(api.StepProgress)) (step.Outcome, error) {
	for heard, limit := time.Now(), patience; ; {
		out, err := r.call(ctx, node, o)
		if o.Stop = errors.As(context.Cause(ctx), new(stoppedError)); o.Stop {
			_, _ = r.call(context.WithoutCancel(ctx), node, o) // else it ends by itself
		}
		switch {
		case ctx.Err() != nil:
			return out, context.Cause(ctx)
		case errors.As(err, new(*peer.StatusError)) && time.Since(heard) < refusalPatience:
			wait.For(ctx, time.Second/2)
			continue
		case err != nil && time.Since(heard) > limit:
			return out, fmt.Errorf("%w: check its power and its network (%w)", ErrSilent, err)
		case err != nil:
			show(api.StepProgress{State: api.JobRunning, Note: "waiting until it answers again"})
			wait.For(ctx, time.Second/2)
			continue
		case out.State == api.JobFailed:
			return out, &step.Error{Code: out.Code, Text: out.Note}
		case out.State == api.JobDone:
			return out, nil
		}
		if heard, limit = time.Now(), patience; out.Away {
			limit = bootPatience
		}
		out.State = api.JobRunning
		show(out.StepProgress)
	}
}

func (r *Runner) call(ctx context.Context, node string, o step.Order) (out step.Outcome, err error) {
	if !o.Stop {
		found, _ := r.calls.LoadOrStore(node, make(chan struct{}, maxCalls))
		slots := found.(chan struct{})
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return out, ctx.Err()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	if node == "" {
		if node, err = r.cluster.Master(ctx); err != nil {
			return out, err
		}
		ctx = peer.FromServer(ctx)
	}
	if node == r.node {
		return r.passToUnit(ctx, r.node, o)
	}
	err = r.cluster.Port.PostJSON(ctx, node, PathStep, o, &out)
	sanitize.All(&out.StepProgress, sanitize.MaxItems)
	return out, err
}

func (r *Runner) handleStep(ctx context.Context, from string, o step.Order) (step.Outcome, error) {
	if err := r.cluster.RequireEnrolled(ctx, from); err != nil {
		return step.Outcome{}, err
	}
	return r.passToUnit(ctx, from, o)
}

// passToUnit passes a step to this board's unit. An error may pass; what will not is a failed outcome.
func (r *Runner) passToUnit(ctx context.Context, from string, o step.Order) (step.Outcome, error) {
	units := r.units
	m := systemd.NewManager() // connects when it is used
	defer m.Close()
	switch {
	case !step.ValidID(o.ID):
		return step.Failed(errors.New("the step is not understood")), nil
	case r.cluster.Identity.Guest():
		return step.Failed(errors.New("it is a guest, and takes no steps")), nil
	case units == nil && r.cluster.Simulated:
		return step.Failed(errors.New("its agent starts no services")), nil
	case units == nil:
		units = step.Units{Dir: step.Dir, Manager: m}
	}
	if o.Stop {
		r.withdrawReboot(o.ID)
		return step.Outcome{}, units.Stop(ctx, o.ID)
	}
	r.beginning.Lock()
	began, err := units.Begin(ctx, o)
	m.Close() // systemd tells each open connection of every change of every unit
	r.beginning.Unlock()
	if began && !o.Question { // here, since a leader in wrong hands would not record it
		r.audit.Note(audit.Record{By: sanitize.Line(o.By, 128), From: audit.FromMember + from, Action: "step " + sanitize.Line(o.Name, 40), Target: r.node, Outcome: api.Carried, Why: "begun"})
	}
	if err != nil {
		return step.Failed(err), nil
	}
	out, err := units.Await(ctx, o.ID)
	if !o.Question {
		for _, w := range r.watchers {
			wait.Wake(w)
		}
	}
	if out.Ended() {
		r.withdrawReboot(o.ID)
	}
	if out.Away && r.rebooting.Swap(o.ID) != o.ID { // so that nobody is told to pull its plug
		r.cluster.PlanReboot(bootPatience)
	}
	return out, err
}

// withdrawReboot tells the other members that the reboot which a step has announced is off.
func (r *Runner) withdrawReboot(id string) {
	if r.rebooting.CompareAndSwap(id, "") {
		r.cluster.CancelReboot()
	}
}
