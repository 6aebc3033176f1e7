package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// Snapshot tells where the holder's and the arbiter's machine stand.
type Snapshot struct {
	Now lease.Time
	// Candidate is false on a host that runs no control plane. Phase, LeaseLeft and Report are
	// empty then.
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

// Snapshot asks the controller. It fails if the controller does not turn before ctx ends.
func (s *Supervisor) Snapshot(ctx context.Context) (Snapshot, error) {
	return s.controller.snapshot(ctx)
}

func (c *controller) snapshot(ctx context.Context) (s Snapshot, err error) {
	err = c.runInLoop(ctx, func() {
		s.Now = c.clock()
		if c.holder != nil {
			s.Candidate, s.Phase = true, c.holder.Phase()
			if d := c.holder.Deadline(); d > s.Now && d != lease.Forever {
				s.LeaseLeft = d - s.Now
			}
			if s.Standby() {
				s.Report = c.report(s.Now, s.Phase, c.holder.Active())
			}
		}
		if c.arbiter.Leading() {
			s.Arbiter, s.Forecast, s.Young, s.Settling = true, c.arbiter.Judge(s.Now), c.arbiter.Young(s.Now), c.arbiter.Settling(s.Now)
		}
	})
	return s, err
}
