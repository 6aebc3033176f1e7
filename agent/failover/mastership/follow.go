package mastership

import (
	"context"
	"sync"
)

// followerRun is one run of what belongs to a standby: the follower, and the units that only a standby runs.
type followerRun struct {
	stop  context.CancelFunc // ends the follower; units that run already go on
	ended chan struct{}      // closed when all of it has ended
	err   error              // the follower's result, valid once ended is closed; an error = the replica has lost changes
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
		// A promotion step that was abandoned may have finished since, and made the replica the datastore.
		if err := e.takeover.Recover(ctx); err != nil {
			e.log.Warn("what the last promotion did is not known", "err", err)
		}
		e.onStopped(ctx)
		if run.err = e.follower.Run(ctx); run.err != nil {
			e.log.Error("following the master ended", "err", run.err)
		}
	})
	// Start the standby units only once another host is the master. This host may be about to be promoted,
	// and the start of such a unit may block until there is a master.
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
