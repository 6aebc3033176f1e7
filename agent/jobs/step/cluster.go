package step

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// Status returns the cluster's, once this board's agent is part of it.
func (h *Host) Status(ctx context.Context) (api.Status, error) {
	s, err := h.Agent.Status(ctx)
	if err == nil && !s.Quorum.HaveQuorum {
		err = errors.New("its agent has not found the voters yet")
	}
	return s, err
}

// AwaitQuorum returns that status, for a step that may be repeated just after a boot.
func (h *Host) AwaitQuorum(ctx context.Context) (s api.Status, err error) {
	err = h.Until(ctx, func() (err error) {
		s, err = h.Status(ctx)
		return err
	})
	return s, err
}

// Switchover makes a board the master; "" = any but this one.
func (h *Host) Switchover(ctx context.Context, to, why string) error {
	order := api.Order{Verb: api.VerbSwitchover, To: to, By: h.By, Why: why}
	var after uint64 // the term before the switchover; 0 = it has not begun
	return h.Within(ctx, Slow, func() error {
		s, err := h.Status(ctx)
		switch m := s.Master; {
		case err != nil:
			return err
		case m == nil || m.State != api.MasterServes || m.API != "ok" && m.APIFault.OrLegacy(m.API).Code != api.APIUnchecked || m.Term == after:
			return errors.New("the master changes")
		case m.Node == to || to == "" && m.Node != h.Config.Node:
			return nil
		case after > 0:
			return wait.Permanent(fmt.Errorf("the switchover has failed, and %s is the master: `relevo history` shows why", m.Node))
		}
		order.DryRun = true
		done, err := h.Agent.Do(ctx, order)
		if err == nil && done.Plan != nil && !done.Plan.Possible {
			err = errors.New("a switchover is not possible yet: " + strings.Join(done.Plan.Wrong(), "; "))
		}
		if order.DryRun = false; err == nil {
			done, err = h.Agent.Do(ctx, order)
		}
		if err == nil {
			after, err = done.Term, errors.New("the master changes")
		}
		return err
	})
}

// CanReboot refuses while a master needs this board's vote.
func (h *Host) CanReboot(ctx context.Context) error {
	s, err := h.Status(ctx)
	if err != nil || s.Master == nil || s.Role == api.RoleMember || s.Reserve || s.Quorum.Online-1 > s.Quorum.Voters/2 {
		return err
	}
	return fmt.Errorf("it does not restart while the master needs its vote: %d of %d voters are there; switch the others on, or join another board", s.Quorum.Online, s.Quorum.Voters)
}

// Reboot reboots this board, and returns only if that fails.
func (h *Host) Reboot(ctx context.Context) error {
	h.Note("it restarts")
	if err := h.Away(ctx); err != nil {
		return err
	}
	if err := h.Systemctl(ctx, "reboot"); err != nil {
		return err
	}
	<-ctx.Done()
	return errors.New("it has not restarted: `systemd-inhibit --list` there shows what holds it")
}
