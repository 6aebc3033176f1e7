package mastership

import (
	"cmp"
	"context"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/host/takeover"
)

// Phase returns the phase that the holder's machine was in after its last turn.
func (s *Supervisor) Phase() lease.Phase { return lease.Phase(s.controller.phase.Load()) }

// Role returns what this host is in the cluster.
func (s *Supervisor) Role() api.Role {
	candidate := s.cluster.Config.Candidate != nil
	switch {
	case s.cluster.Identity != nil && s.cluster.Identity.Guest():
		return api.RoleGuest
	case candidate && (s.Phase() == lease.Master || s.Phase() == lease.Promoting):
		return api.RoleMaster
	case candidate:
		return api.RoleStandby
	case s.cluster.Config.Voter:
		return api.RoleVoter
	}
	return api.RoleMember
}

// Adopted reports whether the control plane ran already when the agent started.
func (s *Supervisor) Adopted() bool { return s.adopted }

// ServedTerm returns the term whose datastore this host gives to standbys; 0 = none.
func (s *Supervisor) ServedTerm() uint64 { return s.servedTerm.Load() }

// Steps returns the steps of this host's newest promotion; nil = there was none since the agent
// started.
func (s *Supervisor) Steps() *[]takeover.StepRecord { return s.steps.Load() }

// Hindered returns why this host must not be promoted now: a step of an earlier promotion hangs, or a
// promotion has just failed. "" = nothing hinders it.
func (s *Supervisor) Hindered(now lease.Time) string {
	return cmp.Or(s.executor.takeover.Hangs(), s.Failures.NotReady(now))
}

// Post hands an event to the controller.
func (s *Supervisor) Post(ctx context.Context, ev lease.Event) { s.controller.post(ctx, ev) }

// Policy returns the limits that the configuration sets to the arbiter.
func Policy(c *config.Config) lease.Policy {
	return lease.Policy{MaxLag: c.MaxLag, MaxFailovers: c.MaxFailovers, Fence: len(c.Fence.Command) > 0}
}

// SetPolicy gives the arbiter other limits. It fails if ctx ends before the controller turns.
func (s *Supervisor) SetPolicy(ctx context.Context, p lease.Policy) error {
	return s.controller.setPolicy(ctx, p)
}

// phaseMoved tells the other rooms where this host stands.
func (s *Supervisor) phaseMoved(p lease.Phase, term uint64) {
	served := uint64(0)
	switch p {
	case lease.Promoting, lease.Master, lease.Stopping, lease.Releasing:
		if s.journal.Own() == term {
			served = term
		}
	}
	s.servedTerm.Store(served)
	s.timeHandOver(p)
	s.phaseChanged()
}
