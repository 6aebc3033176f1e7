package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
)

// Adopted reports whether the control plane ran already when the agent started.
func (s *Supervisor) Adopted() bool { return s.adopted }

// Steps returns the steps of this host's newest promotion; nil = there was none since the agent
// started.
func (s *Supervisor) Steps() *[]takeover.StepRecord { return s.steps.Load() }

// ServingFor returns the time since this master's promotion.
func (s *Supervisor) ServingFor() time.Duration {
	return s.cluster.Clock() - lease.Time(s.promotedAt.Load())
}

// StandbyUnitsPending reports whether this candidate has yet to start the units of a standby.
func (s *Supervisor) StandbyUnitsPending() bool {
	return s.executor != nil && !s.executor.enteredStandby.Load()
}

// Post hands an event to the controller.
func (s *Supervisor) Post(ctx context.Context, ev lease.Event) { s.controller.post(ctx, ev) }

// HolderMissed returns a channel, for one reader, that delivers repeatedly while this host is the arbiter and the
// renewals of a holder on another host are overdue (R4).
func (s *Supervisor) HolderMissed() <-chan struct{} { return s.controller.holderMissed }

// Policy returns the limits that the configuration sets to the arbiter.
func Policy(c *config.Config) lease.Policy {
	return lease.Policy{MaxLag: c.MaxLag, MaxFailovers: c.MaxFailovers, Fence: len(c.Fence.Command) > 0, AcceptLostWrites: c.AcceptLostWrites}
}

// SetPolicy gives the arbiter other limits. It fails if ctx ends before the controller's loop takes the call.
func (s *Supervisor) SetPolicy(ctx context.Context, p lease.Policy) error {
	return s.controller.setPolicy(ctx, p)
}

// onPhase publishes the holder's phase and duty in the cluster directory, with the term whose data this host serves
// (0 = none). Once the control plane has stopped, it makes the data check due again.
func (s *Supervisor) onPhase(phase lease.Phase, duty lease.Duty) {
	served := uint64(0)
	switch {
	case phase >= lease.Promoting, duty.Lapsed:
		if s.journal.LoadOwnTerm() == duty.Term && !s.controller.dataCheck.due.Load() {
			served = duty.Term
		}
	case !duty.Runs: // somebody may replace the datastore while it is stopped
		s.controller.dataCheck.due.Store(true)
	}
	// Nobody could follow the first master, and its control plane may have run before it had a term.
	duty.Installed = served != 0 && s.controller.fact.ServedTerm != 0
	s.cluster.SetPhase(phase, served)
	s.cluster.SetDuty(duty)
	s.timeHandOver(phase)
}
