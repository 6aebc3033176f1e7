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
// the follower, which updates the replica, in between. A demotion cancels a promotion; a kill bypasses the queue.
type executor struct {
	executorConfig

	mu      sync.Mutex
	pending *job               // nil = nothing new
	cancel  context.CancelFunc // of the job under way

	enteredStandby  atomic.Bool   // the start of the standby units has ended, with or without success
	watchDistrusted atomic.Bool   // see distrustWatch
	promotions      atomic.Uint64 // how many were queued

	provenTerm uint64 // the term in which the running control plane has passed the canary write; only run uses it

	wake  chan struct{} // a job may be pending; buffered by one
	kills chan struct{} // buffered by one
}

// executorConfig holds what an executor needs.
type executorConfig struct {
	takeover *takeover.Takeover
	follower host.Follower
	watch    host.LeaseWatch // nil = there is none
	hot      host.Hot        // nil = nothing of the control plane runs on a standby
	exitWait time.Duration   // see [lease.Timings.ExitWait]
	log      *slog.Logger

	// post reports the outcome of a job to the controller.
	post func(ctx context.Context, ev lease.Event)
	// onPromoted is called after a promotion.
	onPromoted func(ctx context.Context, term uint64, steps []takeover.StepRecord)
	// onPromotionFailed is called after a promotion that failed, and not if a demotion cut it off.
	onPromotionFailed func(ctx context.Context, term uint64, err error)
	// onStopped is called when the control plane has stopped, and before the follower begins.
	onStopped func(ctx context.Context)
	// succession returns what the voters agreed on about a term, for the steps after a promotion.
	succession func(term uint64) takeover.Succession
	// onSettled is called after the clean-up steps that follow a promotion.
	onSettled func(ctx context.Context, term uint64, steps []takeover.StepRecord)
	// awaitOtherMaster returns nil when another host is the master.
	awaitOtherMaster func(ctx context.Context) error
}

// job is a promotion or a demotion.
type job struct {
	term            uint64
	promote         bool
	useOwnDatastore bool // promote with the datastore at the control plane's own path, not with the replica
}

func newExecutor(cfg executorConfig) *executor {
	return &executor{executorConfig: cfg, wake: make(chan struct{}, 1), kills: make(chan struct{}, 1)}
}

// promote queues the promotion of this host for term, with its own datastore or else with its replica.
func (e *executor) promote(term uint64, useOwnDatastore bool) {
	e.promotions.Add(1)
	e.submit(&job{term: term, promote: true, useOwnDatastore: useOwnDatastore})
}

// demote queues a job that stops the control plane.
func (e *executor) demote(term uint64) { e.submit(&job{term: term}) }

// kill has every process of the control plane killed at once.
func (e *executor) kill() {
	wait.Wake(e.kills)
}

// distrustWatch has the next promotion restart the lease watch unless the watch is asleep, since it may have begun to
// stop the units. The renewed lease must be in the lease file already.
func (e *executor) distrustWatch() { e.watchDistrusted.Store(true) }

// submit makes j the next job. It replaces a job that has not begun, and cancels the one under way.
func (e *executor) submit(j *job) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.pending = j
	if e.cancel != nil {
		e.cancel()
	}
	wait.Wake(e.wake)
}

// awaitJob waits for the next job, and returns it with a context that a later job cancels; nil = ctx has ended.
// A wake-up may find no job, if the job that caused it was taken after an earlier wake-up.
func (e *executor) awaitJob(ctx context.Context) (*job, context.Context, context.CancelFunc) {
	for {
		select {
		case <-ctx.Done():
			return nil, nil, nil
		case <-e.wake:
		}
		if j, jobCtx, cancel := e.takePendingJob(ctx); j != nil {
			return j, jobCtx, cancel
		}
	}
}

// takePendingJob removes the pending job and returns it with its context; nil = there is none.
func (e *executor) takePendingJob(ctx context.Context) (*job, context.Context, context.CancelFunc) {
	e.mu.Lock()
	defer e.mu.Unlock()
	j := e.pending
	e.pending = nil
	if j == nil {
		return nil, nil, nil
	}
	ctx, e.cancel = context.WithCancel(ctx)
	return j, ctx, e.cancel
}

// run carries out jobs until ctx ends, and follows the master while this host is a standby. standby says whether
// the host starts as one.
func (e *executor) run(ctx context.Context, standby bool) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { e.runKills(ctx) })
	follower := &followerRun{stop: func() {}, ended: make(chan struct{})}
	close(follower.ended)
	for {
		if standby {
			follower = e.startFollowing(ctx, follower)
		}
		j, jobCtx, cancel := e.awaitJob(ctx)
		follower.stop()
		e.enteredStandby.Store(false)
		if j == nil {
			<-follower.ended
			return nil
		}
		if j.promote {
			e.carryOutPromotion(ctx, jobCtx, j, follower)
			standby = false
		} else {
			standby = e.carryOutDemotion(ctx, j)
		}
		cancel()
	}
}

// carryOutDemotion stops the control plane and reports whether the host is a standby now. Only the end
// of the agent cuts it off: a promotion that is submitted meanwhile waits for it.
func (e *executor) carryOutDemotion(ctx context.Context, j *job) bool {
	e.provenTerm = 0
	if err := e.takeover.Demote(ctx); err != nil {
		e.log.Error("demotion cut off", "term", j.term, "err", err)
		return false
	}
	e.stopWatch(ctx)
	e.onStopped(ctx)
	e.post(ctx, lease.Units{Active: false})
	e.takeover.RecordCleanStop(ctx)
	return true
}

// errStillFollows means that the follower did not end, so the replica cannot be moved.
var errStillFollows = errors.New("the replica is still being written: does the disk answer?")

// carryOutPromotion makes this host the master, and posts the result to the controller. jobCtx ends when another
// job cuts the promotion off. follower is the last run of the follower, which has been asked to stop.
func (e *executor) carryOutPromotion(ctx, jobCtx context.Context, j *job, follower *followerRun) {
	if e.watchDistrusted.Swap(false) && e.watch != nil && !e.watch.Asleep() {
		e.provenTerm = 0
		e.stopWatch(ctx)
	}
	e.startWatch(jobCtx)
	var steps []takeover.StepRecord
	// The follower must end first: either the replica is about to be moved, or it would follow this host itself.
	// Its error fails the promotion only if that uses the replica.
	err := errStillFollows
	select {
	case <-follower.ended:
		usesReplica := !j.useOwnDatastore && !e.takeover.RestorePlanned(j.term)
		if e.hot != nil {
			e.hot.Hold(jobCtx, usesReplica)
		}
		if err = follower.err; err == nil || !usesReplica {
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
		e.onPromotionFailed(ctx, j.term, err)
		return
	}
	e.onPromoted(jobCtx, j.term, steps)
	e.onSettled(jobCtx, j.term, e.takeover.Settle(jobCtx, e.succession(j.term)))
}

// promoteOrResume runs a full promotion, or only resumes the control plane if it has passed the canary in this term.
// So the canary is not repeated after each late renewal, when the host tends to be busy.
func (e *executor) promoteOrResume(ctx context.Context, j *job) ([]takeover.StepRecord, error) {
	if e.provenTerm == j.term {
		return e.takeover.Resume(ctx, j.term)
	}
	steps, err := e.takeover.Promote(ctx, j.term, j.useOwnDatastore)
	if err == nil && takeover.Unproven(steps) == nil {
		e.provenTerm = j.term
	}
	return steps, err
}

// runKills kills the control plane each time kill is called, until ctx ends.
func (e *executor) runKills(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.kills:
			if err := e.carryOutKill(ctx); err != nil && ctx.Err() == nil {
				e.log.Error("control plane not killed", "err", err)
			}
		}
	}
}

// carryOutKill kills the control plane. The demotion releases the virtual IP when the processes have ended. A disk may
// hold them or the demotion up, so the address is released after exitWait in any case, unless a new promotion needs it.
func (e *executor) carryOutKill(ctx context.Context) error {
	promotions := e.promotions.Load()
	err := e.takeover.ControlPlane.Kill(ctx)
	wait.For(ctx, e.exitWait) // An agent that ends releases the address at once.
	if e.promotions.Load() != promotions {
		return err
	}
	return errors.Join(err, e.takeover.ReleaseAddress(ctx))
}

// startWatch starts the lease watch, which stops the control plane at the end of the lease even if the agent has died.
// After a failure the promotion continues, since the other means of fencing still apply.
func (e *executor) startWatch(ctx context.Context) {
	if e.watch == nil {
		return
	}
	if err := e.watch.Start(ctx); err != nil && ctx.Err() == nil {
		e.log.Warn("the lease watch has not started yet", "err", err)
	}
}

// stopWatch ends the lease watch. A watch that was blocked on a disk could otherwise stop the units of the next promotion.
func (e *executor) stopWatch(ctx context.Context) {
	if e.watch == nil {
		return
	}
	if err := e.watch.Stop(ctx); err != nil && ctx.Err() == nil {
		e.log.Warn("the lease watch has not stopped yet", "err", err)
	}
}
