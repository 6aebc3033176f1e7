package mastership

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// executor carries out promotions and demotions, strictly one after the other. On a standby it runs
// the follower in between. A demotion cuts off a promotion; a kill waits for nothing.
type executor struct {
	executorConfig

	mu     sync.Mutex
	wanted *job               // nil = nothing new
	cancel context.CancelFunc // of the job under way

	enteredStandby atomic.Bool // the start of the standby units has ended, with or without success
	distrusted     atomic.Bool // see distrustWatch

	proven uint64 // the term in which the running control plane has passed the canary; it belongs to run

	wake  chan struct{} // something may be wanted; buffered by one
	kills chan struct{} // buffered by one
}

// executorConfig holds what an executor needs.
type executorConfig struct {
	takeover *takeover.Takeover
	follower host.Follower
	watch    host.LeaseWatch // nil = there is none
	hot      host.Hot        // nil = nothing of the control plane runs on a standby
	log      *slog.Logger

	// post tells the controller what became of a job.
	post func(ctx context.Context, ev lease.Event)
	// promoted is called after a promotion.
	promoted func(ctx context.Context, term uint64, steps []takeover.StepRecord)
	// promotionFailed is called after a promotion that failed, and not if a demotion cut it off.
	promotionFailed func(ctx context.Context, term uint64, err error)
	// stopped is called when the control plane has stopped, and before the follower begins.
	stopped func(ctx context.Context)
	// succession returns what the voters agreed on about a term, for the steps after a promotion.
	succession func(term uint64) takeover.Succession
	// settled is called after these steps.
	settled func(ctx context.Context, term uint64, steps []takeover.StepRecord)
	// awaitOtherMaster returns nil when another host is the master.
	awaitOtherMaster func(ctx context.Context) error
}

// job is a promotion or a demotion.
type job struct {
	term    uint64
	promote bool
	own     bool // promote with the datastore at the control plane's own path, not with the copy
}

func newExecutor(cfg executorConfig) *executor {
	return &executor{executorConfig: cfg, wake: make(chan struct{}, 1), kills: make(chan struct{}, 1)}
}

// promote has this host promoted for term; for own, see job.
func (e *executor) promote(term uint64, own bool) { e.want(&job{term, true, own}) }

// demote has the control plane stopped.
func (e *executor) demote(term uint64) { e.want(&job{term: term}) }

// kill has every process of the control plane killed at once.
func (e *executor) kill() {
	wait.Wake(e.kills)
}

// distrustWatch has the next promotion replace the lease watch, if that may have begun to stop the units. The
// renewed lease must have been noted.
func (e *executor) distrustWatch() { e.distrusted.Store(true) }

// want replaces the job that has not begun and cuts off the one under way.
func (e *executor) want(j *job) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.wanted = j
	if e.cancel != nil {
		e.cancel()
	}
	wait.Wake(e.wake)
}

// next waits for a job; nil = ctx has ended. After a wake-up there may be none: a job that replaced
// another one woke the executor twice.
func (e *executor) next(ctx context.Context) (*job, context.Context, context.CancelFunc) {
	for {
		select {
		case <-ctx.Done():
			return nil, nil, nil
		case <-e.wake:
		}
		if j, jobCtx, cancel := e.take(ctx); j != nil {
			return j, jobCtx, cancel
		}
	}
}

func (e *executor) take(ctx context.Context) (*job, context.Context, context.CancelFunc) {
	e.mu.Lock()
	defer e.mu.Unlock()
	j := e.wanted
	e.wanted = nil
	if j == nil {
		return nil, nil, nil
	}
	ctx, e.cancel = context.WithCancel(ctx)
	return j, ctx, e.cancel
}

// run works until ctx ends. standby reports whether the host starts as one.
func (e *executor) run(ctx context.Context, standby bool) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { e.runKills(ctx) })
	f := &following{stop: func() {}, ended: make(chan struct{})}
	close(f.ended)
	for {
		if standby {
			f = e.follow(ctx, f)
		}
		j, jobCtx, cancel := e.next(ctx)
		f.stop()
		e.enteredStandby.Store(false)
		if j == nil {
			<-f.ended
			return nil
		}
		if j.promote {
			e.carryOutPromotion(ctx, jobCtx, j, f)
			standby = false
		} else {
			standby = e.carryOutDemotion(ctx, j)
		}
		cancel()
	}
}

// carryOutDemotion stops the control plane and reports whether the host is a standby now. Only the end
// of the agent cuts it off: a promotion that is wanted meanwhile waits for it.
func (e *executor) carryOutDemotion(ctx context.Context, j *job) bool {
	e.proven = 0
	if err := e.takeover.Demote(ctx); err != nil {
		e.log.Error("demotion cut off", "term", j.term, "err", err)
		return false
	}
	e.stopWatch(ctx)
	e.stopped(ctx)
	e.post(ctx, lease.Units{Active: false})
	e.takeover.Rest(ctx)
	return true
}

// errStillFollows means that the follower did not end, so the copy cannot be moved.
var errStillFollows = errors.New("the replica is still being written: does the disk answer?")

// carryOutPromotion makes this host the master. jobCtx ends when another job cuts it off. f is the last
// follower, which was told to end.
func (e *executor) carryOutPromotion(ctx, jobCtx context.Context, j *job, f *following) {
	if e.distrusted.Swap(false) && e.watch != nil && !e.watch.Asleep() {
		e.proven = 0
		e.stopWatch(ctx)
	}
	e.startWatch(jobCtx)
	var steps []takeover.StepRecord
	// The follower must have ended in any case: the copy is about to be moved, or the master that it
	// follows is this host.
	err := errStillFollows
	select {
	case <-f.ended:
		usesCopy := !j.own && !e.takeover.Restores(j.term)
		if e.hot != nil {
			e.hot.Hold(jobCtx, usesCopy)
		}
		if err = f.err; err == nil || !usesCopy {
			steps, err = e.promoteOrResume(jobCtx, j)
		}
	case <-jobCtx.Done():
		err = jobCtx.Err()
	case <-time.After(e.takeover.StartTimeout):
	}
	if jobCtx.Err() != nil { // being cut off is no failure: the next job may be a promotion for the same term
		return
	}
	e.post(ctx, lease.Promoted{Term: j.term, Err: err})
	if err != nil {
		e.promotionFailed(ctx, j.term, err)
		return
	}
	e.promoted(jobCtx, j.term, steps)
	e.settled(jobCtx, j.term, e.takeover.Settle(jobCtx, e.succession(j.term)))
}

// promoteOrResume proves a control plane once, and not after each late renewal, when the host tends to be busy.
func (e *executor) promoteOrResume(ctx context.Context, j *job) ([]takeover.StepRecord, error) {
	if e.proven == j.term {
		return e.takeover.Resume(ctx, j.term)
	}
	steps, err := e.takeover.Promote(ctx, j.term, j.own)
	if err == nil && takeover.Unproven(steps) == nil {
		e.proven = j.term
	}
	return steps, err
}

func (e *executor) runKills(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.kills:
			if err := e.takeover.Kill(ctx); err != nil && ctx.Err() == nil {
				e.log.Error("control plane not killed", "err", err)
			}
		}
	}
}

// startWatch starts the lease watch. A failure does not keep the cluster without a master: the other layers apply.
func (e *executor) startWatch(ctx context.Context) {
	if e.watch == nil {
		return
	}
	if err := e.watch.Start(ctx); err != nil && ctx.Err() == nil {
		e.log.Warn("the lease watch has not started yet", "err", err)
	}
}

// stopWatch ends the lease watch. One that a disk has held up would otherwise stop the units of the next promotion.
func (e *executor) stopWatch(ctx context.Context) {
	if e.watch == nil {
		return
	}
	if err := e.watch.Stop(ctx); err != nil && ctx.Err() == nil {
		e.log.Warn("the lease watch has not stopped yet", "err", err)
	}
}
