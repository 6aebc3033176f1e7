package mastership

import (
	"context"

	"relevo.dev/relevo/agent/lease"
)

// armTimer has PID 1 kill the control plane at a moment, in case this agent cannot.
func (e *executor) armTimer(at lease.Time) {
	if e.guard == nil {
		return
	}
	for {
		select {
		case e.timers <- at:
			return
		default:
		}
		select { // drop an older moment that runTimer has not taken
		case <-e.timers:
		default:
		}
	}
}

func (e *executor) disarmTimer() { e.armTimer(0) }

// runTimer sets PID 1's timer. That may take a while, and the controller must not wait for it.
func (e *executor) runTimer(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case at := <-e.timers:
			var err error
			if at == 0 {
				err = e.guard.Disarm(ctx)
			} else {
				err = e.guard.Arm(ctx, max(0, at-e.clock()))
			}
			if err != nil && ctx.Err() == nil {
				e.log.Error("PID 1's timer not set", "err", err)
			}
		}
	}
}
