package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// atOnce limits the boards that work side by side: all may copy from one Pi, which also has to vote.
const atOnce = 4

// Run leads this board's jobs until ctx ends.
func (r *Runner) Run(ctx context.Context) error {
	for resumed := true; ; resumed = false {
		if errIfRunning(r.ownState().Job) != nil {
			r.lead(ctx, resumed)
		}
		if !wait.On(ctx, r.wake) {
			return nil
		}
	}
}

// lead runs the job to its end, or until the agent ends.
func (r *Runner) lead(agent context.Context, resumed bool) {
	ctx, stop := context.WithCancelCause(agent)
	defer stop(nil)
	r.mu.Lock()
	r.stop = stop
	j := *r.job
	j.Steps = slices.Clone(j.Steps)
	r.mu.Unlock()
	var err error
	if resumed {
		err = r.mayResume(ctx, j)
	}
	for next := 0; err == nil && next < len(j.Steps); {
		first := next
		for next < len(j.Steps) && j.Steps[next].Stage == j.Steps[first].Stage {
			next++
		}
		err = r.runStage(ctx, j, first, next)
	}
	if agent.Err() != nil {
		return // the next agent goes on
	}
	record := audit.Record{By: j.By, From: "the job " + j.ID, Action: string(j.Verb) + " end", Outcome: api.Carried}
	r.updateJob(true, func(j *api.Job) {
		r.stop, j.State, j.Ended = nil, api.JobDone, r.cluster.Now().UTC()
		if err != nil {
			j.State, j.Error = api.JobFailed, cmp.Or(context.Cause(ctx), err).Error()
			record.Outcome, record.Why = api.Refused, j.Error
		}
	})
	r.audit.Note(record)
}

// mayResume refuses to go on with a job that another has followed while this board was off.
func (r *Runner) mayResume(ctx context.Context, own api.Job) error {
	for !r.cluster.Pool.Ready() {
		if !wait.For(ctx, 200*time.Millisecond) {
			return ctx.Err()
		}
	}
	for _, j := range r.gatherJobs(ctx).others {
		if j.State == api.JobRunning || j.Started.After(own.Started) {
			return fmt.Errorf("%s was away, and %s has begun another job meanwhile", r.node, j.By)
		}
	}
	return nil
}

// runStage runs the steps from first to before end. After a failure the other boards finish the step that they are at.
func (r *Runner) runStage(ctx context.Context, j api.Job, first, end int) error {
	var g errgroup.Group
	var failed atomic.Bool
	g.SetLimit(atOnce)
	for i := first; i < end; i++ {
		ofBoard := func(s api.JobStep) bool { return s.Node == j.Steps[i].Node }
		if slices.ContainsFunc(j.Steps[first:i], ofBoard) {
			continue
		}
		g.Go(func() error {
			for n := i; n < end && !failed.Load(); n++ {
				if s := j.Steps[n]; ofBoard(s) && s.State != api.JobDone {
					if err := r.runStep(ctx, j, n); err != nil {
						failed.Store(true)
						return fmt.Errorf("%s, step %s: %w", s.Node, s.Name, err)
					}
				}
			}
			return nil
		})
	}
	return g.Wait()
}

func (r *Runner) runStep(ctx context.Context, j api.Job, n int) error {
	s := j.Steps[n]
	node := s.Node
	if s.OnMaster {
		node = ""
	}
	show := func(p api.StepProgress) {
		r.updateJob(p.State == api.JobDone, func(j *api.Job) { j.Steps[n].StepProgress = p })
	}
	show(api.StepProgress{State: api.JobRunning})
	out, err := r.runUntilEnded(ctx, node, step.Order{ID: j.ID + "-" + strconv.Itoa(n), Name: s.Name, Args: s.Args, By: j.By}, patience, show)
	if ctx.Err() != nil && !errors.As(context.Cause(ctx), new(stoppedError)) {
		return ctx.Err()
	}
	if err != nil {
		out = step.Failed(err)
	}
	show(out.StepProgress)
	return err
}

// updateJob changes the job. Steps are idempotent, so a failed save is only logged.
func (r *Runner) updateJob(keep bool, f func(*api.Job)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(r.job)
	if keep {
		if err := durable.WriteJSON(r.jobFile(), r.job); err != nil {
			r.cluster.Log.Warn("the progress of the job is not kept over a restart", "err", err)
		}
	}
}
