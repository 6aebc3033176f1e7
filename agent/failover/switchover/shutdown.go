package switchover

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// logindRetryPause is the pause before logind is asked again: it may be restarted, or not exist on this host.
const logindRetryPause = time.Minute

// Run gives the term back before this host is switched off or restarted, while logind holds the shutdown
// back. Without logind, or when its limit is over, systemd stops the agent, which then goes on with HandOver.
func (s *Switcher) Run(ctx context.Context) error {
	if s.host == nil || s.host.Shutdowns == nil {
		return nil
	}
	lastErr := ""
	for {
		err := s.host.Shutdowns(ctx, func(limit time.Duration) {
			s.log.Info("logind waits for a hand-over before a shutdown", "at_most", limit)
			lastErr = ""
		}, func(ctx context.Context) {
			s.timeline.Note("is told that its host is about to be switched off")
			s.handOverForShutdown(ctx)
		})
		if err != nil && err.Error() != lastErr && ctx.Err() == nil {
			lastErr = err.Error()
			s.log.Info("logind does not wait for a hand-over before a shutdown; systemd waits when it stops the agent", "err", err)
		}
		if !wait.For(ctx, logindRetryPause) {
			return nil
		}
	}
}

// handOverForShutdown gives the term back if this host holds it.
func (s *Switcher) handOverForShutdown(ctx context.Context) {
	phase := s.cluster.Phase()
	if phase == lease.Standby || (phase == lease.Named && s.cluster.Quorum.State().Holder != s.node) {
		return
	}
	s.HandOver(ctx, fmt.Sprintf("%s is being shut down", s.node))
}

// HandOver gives the term back before the agent stops, and waits until that is done. So a standby takes over
// at once and has everything, and does not wait for the lease to run out. The control plane is left alone if
// the agent only restarts, and while the cluster is paused.
//
// If the other members are gone, it waits only until the control plane has stopped. This host then keeps the term,
// as after a power cut. It has the newest data, so the arbiter waits for it a while before it promotes a standby.
func (s *Switcher) HandOver(ctx context.Context, why string) {
	if s.host == nil || s.cluster.Phase() == lease.Standby {
		return
	}
	if s.agentRestarts(ctx) {
		s.log.Info("the agent restarts: the control plane keeps running on its lease")
		return
	}
	if s.cluster.Quorum.State().Pause.Phase != "" {
		s.log.Info("the cluster is paused: the control plane keeps running")
		return
	}
	s.log.Info("giving the term back", "term", s.cluster.Term.Load(), "why", why)
	// Drain gives up waiting for a standby well before this limit.
	ctx, cancel := context.WithTimeout(ctx, lease.HandOverLimit(s.cluster.Config.LeaseTTL))
	defer cancel()
	s.stepDownAndWait(ctx, why)
}

// stepDownAndWait asks the holder's state machine to step down, and polls until this host is a standby, waiting is of
// no use, or ctx ends. It logs which of these happened.
func (s *Switcher) stepDownAndWait(ctx context.Context, why string) {
	begin := time.Now()
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	previous := lease.Standby
	for phase := s.cluster.Phase(); phase != lease.Standby; phase = s.cluster.Phase() {
		term := s.cluster.Term.Load()
		switch {
		case phase == lease.Releasing:
			if reason := s.reasonNotToWait(ctx, term, time.Since(begin)); reason != "" {
				s.log.Info("the control plane has stopped, and the term is not given back",
					"why", reason, "took", time.Since(begin).Round(time.Millisecond))
				return
			}
		case phase != previous: // ask again in each new phase: a holder ignores the request while it is stopping
			s.mastership.Post(ctx, lease.StepDown{Term: term, Why: why})
		}
		previous = phase
		select {
		case <-ctx.Done():
			s.log.Error("the term was not given back in time: the fence stops the control plane", "phase", s.cluster.Phase().String())
			return
		case <-ticker.C:
		}
	}
	s.log.Info("the term is given back", "took", time.Since(begin).Round(time.Millisecond))
}
