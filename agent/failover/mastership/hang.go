package mastership

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// hangLimit limits, in units of [lease.Timings.Patience], how long the controller's loop may stand still before the agent ends.
const hangLimit = 3

// exitHung is the exit code of an agent that ends because its controller hangs.
const exitHung = 3

// onTurn is called after each turn of the controller's loop. It records that the loop is alive, and promises
// systemd's watchdog the next sign of life within limit.
func (s *Supervisor) onTurn(limit time.Duration) {
	s.MarkAlive()
	s.notify.Pulse(limit)
}

// MarkAlive records that the controller's loop is alive now, which restarts the detection of a hang.
func (s *Supervisor) MarkAlive() { s.lastTurn.Store(int64(s.cluster.Clock())) }

// loopStalledFor returns for how long the controller's loop has not turned.
func (s *Supervisor) loopStalledFor() time.Duration {
	return s.cluster.Clock() - lease.Time(s.lastTurn.Load())
}

// exitIfHung ends the agent when the controller's loop stands still; systemd starts it again. systemd's
// watchdog is quicker, but it does not watch a unit that has not reported yet that it is ready, as
// after a restart during a blackout. The lease watch stops the control plane in time in either case.
func (s *Supervisor) exitIfHung(ctx context.Context) error {
	t := time.NewTicker(s.cluster.Patience())
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
		if still := s.loopStalledFor(); still > hangLimit*s.cluster.Patience() {
			s.log.Error("the agent's loop stands still: the process ends, and systemd starts it again", "for", still.Round(time.Second))
			s.overrides.Exit(exitHung)
			return nil
		}
	}
}

// Alive returns an error if the controller hangs.
func (s *Supervisor) Alive() error {
	if d := s.loopStalledFor(); d > s.cluster.Patience() {
		return fmt.Errorf("the agent hangs: it has decided nothing for %v", d.Round(time.Second))
	}
	return nil
}
