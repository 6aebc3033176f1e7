package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// Snapshot is the state of the holder's and the arbiter's state machine at one moment.
type Snapshot struct {
	Now lease.Time
	// Candidate is false on a host that runs no control plane. Phase, LeaseLeft and Report are
	// empty then. Report is set only on a standby.
	Candidate bool
	Phase     lease.Phase
	LeaseLeft time.Duration // of a lease with an end; 0 = none
	Report    lease.CandidateReport

	Arbiter  bool
	Forecast lease.Judgement // what the arbiter would do if the master were lost now
	Young    bool            // the arbiter may not have heard every candidate yet
	Settling bool            // the standbys may not follow a new master yet
}

// Standby reports whether the host waits to take over.
func (s Snapshot) Standby() bool {
	return s.Candidate && (s.Phase == lease.Standby || s.Phase == lease.Named)
}

// Snapshot returns the current state of both state machines. It fails if ctx ends before the controller's loop answers.
func (s *Supervisor) Snapshot(ctx context.Context) (Snapshot, error) {
	return s.controller.snapshot(ctx)
}

func (c *controller) snapshot(ctx context.Context) (s Snapshot, err error) {
	err = c.runInLoop(ctx, func() {
		s.Now = c.clock()
		if c.holder != nil {
			s.Candidate = true
			s.Phase = c.holder.Phase()
			if d := c.holder.Deadline(); d > s.Now && d != lease.Forever {
				s.LeaseLeft = d - s.Now
			}
			if s.Standby() {
				s.Report = c.candidateReport(s.Now, s.Phase, c.holder.Active())
			}
		}
		if c.arbiter.Leading() {
			s.Arbiter = true
			s.Forecast = c.arbiter.Judge(s.Now)
			s.Young = c.arbiter.JustElected(s.Now)
			s.Settling = c.arbiter.Settling(s.Now)
		}
	})
	return s, err
}
