package mastership

import (
	"context"
	"sync"
)

// following is what runs on a standby: the follower, and the units that only a standby runs.
type following struct {
	stop  context.CancelFunc // ends the follower; units that run already go on
	ended chan struct{}      // closed when all of it has ended
	err   error              // valid after that: why the copy lacks what it had a moment before
}

// follow starts what runs on a standby. The follower waits until nothing else uses the copy: the
// follower before it, or a step of a promotion that hangs.
func (e *executor) follow(ctx context.Context, before *following) *following {
	ctx, cancel := context.WithCancel(ctx)
	f := &following{stop: cancel, ended: make(chan struct{})}
	var wg sync.WaitGroup
	wg.Go(func() {
		<-before.ended
		if e.takeover.Idle(ctx) != nil {
			return
		}
		// A step that was given up may have moved the copy into place after all.
		if err := e.takeover.Recover(ctx); err != nil {
			e.log.Warn("what the last promotion did is not known", "err", err)
		}
		e.stopped(ctx)
		if f.err = e.follower.Run(ctx); f.err != nil {
			e.log.Error("following the master ended", "err", f.err)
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
		close(f.ended)
	}()
	return f
}
