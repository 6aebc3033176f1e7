package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/program"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Agent is the agent of this host, and who gives it orders.
type Agent struct {
	*api.Client
	By string // the person behind sudo
}

func (a Agent) order(ctx context.Context, o api.Order) (api.Done, error) {
	o.By = a.By
	return a.Do(ctx, o)
}

// settled returns the status as soon as there is a quorum and, if this host can be the master, a
// working API. When ctx ends it returns the last status.
func settled(ctx context.Context, c *api.Client) (api.Status, error) {
	var last api.Status
	lastErr := errors.New("it has not started yet")
	for {
		s, err := c.Status(ctx)
		if err == nil {
			last, lastErr = s, nil
			if s.Quorum.HaveQuorum && (s.Role != api.RoleStandby && s.Role != api.RoleMaster || s.Master.HasWorkingAPI()) {
				return s, nil
			}
		} else if lastErr != nil && ctx.Err() == nil {
			lastErr = err
		}
		if !wait.For(ctx, 300*time.Millisecond) {
			return last, lastErr
		}
	}
}

// SystemdRuns reports whether this process can start units: systemd runs, and the user is root.
func SystemdRuns() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil && os.Geteuid() == 0
}

// StartAgent starts or restarts the agent, and enables it at every boot.
func StartAgent(ctx context.Context) error {
	for _, args := range [][]string{{"enable", "relevo.service"}, {"restart", "--no-block", "relevo.service"}} {
		if err := systemctl(ctx, args...); err != nil {
			return fmt.Errorf("this host is a member now, but its agent does not start: %w; `journalctl -u relevo -n 50` shows why", err)
		}
	}
	return nil
}

func systemctl(ctx context.Context, args ...string) error {
	_, err := program.Run(ctx, "systemctl", args...)
	return err
}

// UnitsThatRun returns those of units that are neither inactive nor failed.
func UnitsThatRun(ctx context.Context, units []string) (out []string, err error) {
	if !SystemdRuns() {
		return nil, nil
	}
	m := systemd.NewManager()
	defer m.Close()
	for _, u := range units {
		s, err := m.State(ctx, u)
		if err != nil {
			return nil, err
		}
		if s.Active != "inactive" && s.Active != "failed" {
			out = append(out, u)
		}
	}
	return out, nil
}

// AgentUnit applies a verb of systemctl to the agent. Without systemd it does nothing.
func AgentUnit(ctx context.Context, verb string) error {
	if !SystemdRuns() {
		return nil
	}
	return systemctl(ctx, verb, "relevo.service")
}
