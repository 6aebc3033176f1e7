package mastership

import (
	"context"
	"sync"
)

// followerRun is one run of what belongs to a standby: the follower, and the units that only a standby runs.
type followerRun struct {
	stop  context.CancelFunc // ends the follower; units that run already go on
	ended chan struct{}      // closed when all of it has ended
	err   error              // the follower's result, valid once ended is closed: why the replica lacks what it had a moment before
}

// startFollowing starts the follower and the standby units in the background. The follower waits until nothing else
// uses the replica: the previous run, or a step of a promotion that hangs.
func (e *executor) startFollowing(ctx context.Context, previous *followerRun) *followerRun {
	ctx, cancel := context.WithCancel(ctx)
	run := &followerRun{stop: cancel, ended: make(chan struct{})}
	var wg sync.WaitGroup
	wg.Go(func() {
		<-previous.ended
		if e.takeover.AwaitIdle(ctx) != nil {
			return
		}
		// A step that was given up may have moved the replica into place after all.
		if err := e.takeover.Recover(ctx); err != nil {
			e.log.Warn("what the last promotion did is not known", "err", err)
		}
		e.onStopped(ctx)
		if run.err = e.follower.Run(ctx); run.err != nil {
			e.log.Error("following the master ended", "err", run.err)
		}
	})
	// The units of a standby wait until another host is the master: this one may be about to become it,
	// and such a unit may itself wait for a master.
	wg.Go(func() {
		if e.awaitOtherMaster(ctx) != nil {
			return
		}
		if err := e.takeover.ControlPlane.EnterStandby(ctx); err != nil && ctx.Err() == nil {
			e.log.Error("standby units not started", "err", err)
		}
		e.enteredStandby.Store(ctx.Err() == nil)
	})
	go func() {
		wg.Wait()
		close(run.ended)
	}()
	return run
}
