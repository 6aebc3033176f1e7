package step

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/util/wait"
)

// ClusterTimeout limits each wait for the cluster: for a quorum, a master, or a host that has rebooted.
const ClusterTimeout = 10 * time.Minute

// shutdownTimeout limits the wait for a shutdown that systemd has accepted. It allows for delay inhibitors.
const shutdownTimeout = 10 * time.Minute

var errMasterChanging = errors.New("waiting for the new master")

// Status returns the status of the cluster. It fails while the local agent sees no quorum.
func (h *Host) Status(ctx context.Context) (api.Status, error) {
	s, err := h.Agent.Status(ctx)
	if err != nil {
		return s, err
	}
	if !s.Quorum.HaveQuorum {
		return s, errors.New("the agent has not found a quorum yet")
	}
	return s, nil
}

// AwaitQuorum repeats [Host.Status] until it succeeds, for a step that may run just after a boot.
func (h *Host) AwaitQuorum(ctx context.Context) (s api.Status, err error) {
	err = h.Until(ctx, func() (err error) {
		s, err = h.Status(ctx)
		return err
	})
	return s, err
}

// Switchover makes a host the master. An empty name means any host but this one.
func (h *Host) Switchover(ctx context.Context, to, reason string) error {
	var oldTerm uint64 // 0 until the switchover has started
	return h.Within(ctx, Slow, func() error {
		s, err := h.Status(ctx)
		if err != nil {
			return err
		}
		switch m := s.Master; {
		case m == nil || m.State != api.MasterServes || !m.HasWorkingAPI() && m.APIFault.Code != api.APIUnchecked || m.Term == oldTerm:
			return errMasterChanging
		case m.Node == to || to == "" && m.Node != h.Config.Node:
			return nil
		case oldTerm > 0:
			return wait.Permanent(fmt.Errorf("the switchover has failed, and %s is the master: `relevo history` shows why", m.Node))
		}
		req := api.Order{Verb: api.VerbSwitchover, To: to, By: h.By, Why: reason, DryRun: true}
		res, err := h.Agent.Do(ctx, req)
		if err != nil {
			return err
		}
		if res.Plan != nil && !res.Plan.Possible {
			return errors.New("a switchover is not possible yet: " + strings.Join(res.Plan.Wrong(), "; "))
		}
		req.DryRun = false
		res, err = h.Agent.Do(ctx, req)
		if err != nil {
			return err
		}
		oldTerm = res.Term
		return errMasterChanging
	})
}

// CheckSpareVote fails while a master needs this host's vote.
func (h *Host) CheckSpareVote(ctx context.Context) error {
	s, err := h.Status(ctx)
	if err != nil {
		return err
	}
	if s.Master == nil || s.Role == api.RoleMember || s.Reserve || quorum.CanSpareVoter(s.Quorum.Voters, s.Quorum.Online) {
		return nil
	}
	return fmt.Errorf("%s cannot go down while the master needs its vote: %d of %d voters are online; switch the others on, or join another host",
		h.Config.Node, s.Quorum.Online, s.Quorum.Voters)
}

// CheckInhibitors fails while a program holds a lock that blocks a shutdown. Not every version of systemd applies such
// locks to root.
func (h *Host) CheckInhibitors(ctx context.Context) error {
	holders, _ := h.Inhibitors(ctx) // without logind there are none
	if len(holders) == 0 {
		return nil
	}
	return fmt.Errorf("a shutdown inhibitor blocks the reboot (%.300s): let that program finish, or stop it; `systemd-inhibit --list` on %s shows it",
		strings.Join(holders, "; "), h.Config.Node)
}

// Reboot reboots the host. It always returns an error, which is that of ctx if the shutdown has ended the step.
func (h *Host) Reboot(ctx context.Context) error {
	if err := h.CheckInhibitors(ctx); err != nil {
		return err
	}
	h.Note("rebooting")
	return h.shutDown(ctx, "reboot")
}

// PowerOff is like [Host.Reboot], but ignores programs that block a shutdown.
func (h *Host) PowerOff(ctx context.Context) error {
	h.Note("powering off")
	return h.shutDown(ctx, "poweroff", "--ignore-inhibitors")
}

func (h *Host) shutDown(ctx context.Context, args ...string) error {
	if err := h.Away(ctx); err != nil {
		return err
	}
	if err := h.Systemctl(ctx, args...); err != nil {
		wait.For(ctx, AwaitLimit) // the shutdown may have killed systemctl just before this process
		return err
	}
	if !wait.For(ctx, shutdownTimeout) {
		return ctx.Err()
	}
	return fmt.Errorf("the shutdown has not started within %v: `systemctl list-jobs` and `systemd-inhibit --list` there show what delays it", shutdownTimeout)
}
