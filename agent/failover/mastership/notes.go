package mastership

import (
	"context"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// notes holds what the controller wants on the disk; nil = nothing new. Its loop must not write itself: a busy card
// would hold it up until systemd's watchdog ends the agent, just when this host is promoted.
type notes struct {
	term     atomic.Pointer[lease.Fact]
	handOver atomic.Pointer[time.Duration]
	due      chan struct{} // buffered by one
}

// keepNotes writes the notes until ctx ends.
func (s *Supervisor) keepNotes(ctx context.Context) error {
	for wait.On(ctx, s.notes.due) {
		s.writeNotes()
	}
	return nil
}

func (s *Supervisor) writeNotes() {
	if f := s.notes.term.Swap(nil); f != nil {
		s.saveTerm(*f)
	}
	if took := s.notes.handOver.Swap(nil); took != nil {
		s.saveHandOver(*took)
	}
}
