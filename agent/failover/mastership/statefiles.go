package mastership

import (
	"context"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// pendingWrites holds the state that the controller wants on the disk; nil = nothing new. Its loop must not write
// itself: a busy SD card would hold it up until systemd's watchdog ends the agent, just when this host is promoted.
type pendingWrites struct {
	term     atomic.Pointer[lease.Fact]
	handOver atomic.Pointer[time.Duration]
	due      chan struct{} // buffered by one
}

// runStateWriter writes the pending state files whenever there are new ones, until ctx ends.
func (s *Supervisor) runStateWriter(ctx context.Context) error {
	for wait.On(ctx, s.pendingWrites.due) {
		s.writePendingState()
	}
	return nil
}

// writePendingState stores the newest term and the duration of the last hand-over, if they have not been stored yet.
func (s *Supervisor) writePendingState() {
	if f := s.pendingWrites.term.Swap(nil); f != nil {
		s.saveTerm(*f)
	}
	if took := s.pendingWrites.handOver.Swap(nil); took != nil {
		s.saveHandOver(*took)
	}
}
