package controlplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Manager is the part of systemd that [Units] uses.
type Manager interface {
	ResetFailed(ctx context.Context, unit string) error
	Start(ctx context.Context, unit string) error
	Stop(ctx context.Context, unit string) error
	Kill(ctx context.Context, unit string) error
	State(ctx context.Context, unit string) (systemd.State, error)
	Reload(ctx context.Context) error
}

// Config describes the units of a control plane.
type Config struct {
	Units        []string // in the order in which they start
	StandbyUnits []string // the units that run while the host is a standby
	// StandbyIfThere leaves out a standby unit that systemd does not have. Not every k3s server
	// is a node of its cluster while it is a standby.
	StandbyIfThere bool
	Manager        Manager
	LeaseCommand   string   // the ExecCondition= of every unit
	LeaseFiles     []string // one of them exists whenever LeaseCommand may succeed
	DropInDir      string   // /etc/systemd/system
	Hot            Hot      // nil = nothing of the control plane runs on a standby
	// Exec tells what a unit runs; nil = not known.
	Exec func(ctx context.Context, unit string) (systemd.Exec, error)
	// Variables returns the lines of EnvironmentFile for the start that is about to begin; nil = there never are any.
	Variables       func(ctx context.Context) string
	EnvironmentFile string // exists only during a start with variables
	Log             *slog.Logger
}

// Hot keeps a unit running on a standby; see package hotstandby.
type Hot interface {
	Exempt(unit string) bool                 // the unit runs, but for the standby
	Resume(ctx context.Context, unit string) // before the unit is started for the master
	Cool(ctx context.Context) error          // ends it
}

// Units is a control plane that consists of systemd units.
type Units struct{ cfg Config }

// New returns the control plane of cfg.
func New(cfg Config) *Units { return &Units{cfg} }

// Check returns an error if systemd does not know every unit.
func (u *Units) Check(ctx context.Context) error {
	var errs []error
	for _, n := range slices.Concat(u.cfg.Units, u.cfg.StandbyUnits) {
		switch s, err := u.cfg.Manager.State(ctx, n); {
		case err != nil:
			errs = append(errs, err)
		case s.Load == loadNotFound && u.cfg.StandbyIfThere && slices.Contains(u.cfg.StandbyUnits, n):
		case s.Load != "loaded":
			errs = append(errs, fmt.Errorf("unit %s is %s for systemd: install it, or correct candidate.control_plane in the configuration", n, s.Load))
		}
	}
	return errors.Join(errs...)
}

// startRetryPause is the pause before a unit that was refused is started again.
const startRetryPause = 300 * time.Millisecond

// Start starts every unit in order, and leaves those alone that are active.
//
// systemd refuses a unit if the lease is nearly over. Start then tries again until ctx ends,
// because the lease is either renewed in a moment or lost. Giving up instead would cost more: a
// host whose promotion failed must wait half a minute.
func (u *Units) Start(ctx context.Context) error {
	if u.cfg.Variables != nil {
		u.setVariables(u.cfg.Variables(ctx))
		defer u.setVariables("") // they are not for a restart by systemd or by hand
	}
	for _, n := range u.cfg.Units {
		if u.cfg.Hot != nil {
			u.cfg.Hot.Resume(ctx, n)
		}
		err := u.cfg.Manager.Start(ctx, n)
		for errors.Is(err, systemd.ErrRefused) {
			if !wait.For(ctx, startRetryPause) {
				return err
			}
			err = u.cfg.Manager.Start(ctx, n)
		}
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("%w; `journalctl -u %s` tells why it is late", err, n)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setVariables replaces the environment file, or removes it if there are no lines. The units start without it, too.
func (u *Units) setVariables(lines string) {
	var err error
	if lines == "" {
		err = os.Remove(u.cfg.EnvironmentFile)
	} else {
		err = durable.Replace(u.cfg.EnvironmentFile, []byte(lines), 0o600)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		u.cfg.Log.Warn("cannot change the variables for the start of the control plane", "err", err)
	}
}

// Stop stops every unit in reverse order. If one fails to stop, the others stop all the same.
func (u *Units) Stop(ctx context.Context) error {
	var errs []error
	if u.cfg.Hot != nil {
		errs = append(errs, u.cfg.Hot.Cool(ctx))
	}
	for _, n := range slices.Backward(u.cfg.Units) {
		errs = append(errs, u.stop(ctx, n))
	}
	return errors.Join(errs...)
}

// apiServerGrace is the time that kube-apiserver gets for the requests that it has begun. It takes no new ones
// while it ends, and would wait for clients that watch. All that it has acknowledged is in the datastore.
const apiServerGrace = 100 * time.Millisecond

// stop stops a unit, and kills an API server that lingers.
func (u *Units) stop(ctx context.Context, unit string) error {
	stopped := make(chan error, 1)
	go func() { stopped <- u.cfg.Manager.Stop(ctx, unit) }()
	select {
	case err := <-stopped:
		return err
	case <-time.After(apiServerGrace):
	}
	if u.cfg.Exec != nil {
		if e, err := u.cfg.Exec(ctx, unit); err == nil && filepath.Base(e.Path) == "kube-apiserver" {
			return errors.Join(u.cfg.Manager.Kill(ctx, unit), <-stopped)
		}
	}
	return <-stopped
}

// Kill kills the processes of all units at once. A unit that is being stopped stays down: its
// stop is queued behind the kill, so Restart= does not start it again.
func (u *Units) Kill(ctx context.Context) error {
	errs := make([]error, len(u.cfg.Units))
	var wg sync.WaitGroup
	for i, n := range u.cfg.Units {
		wg.Go(func() { errs[i] = u.cfg.Manager.Kill(ctx, n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// AnyActive reports whether a process of the control plane may be running. That includes a unit
// that is starting, stopping, or between two restarts. If systemd does not answer, the result
// is true with an error.
func (u *Units) AnyActive(ctx context.Context) (bool, error) {
	for _, n := range u.cfg.Units {
		if u.cfg.Hot != nil && u.cfg.Hot.Exempt(n) {
			continue
		}
		s, err := u.cfg.Manager.State(ctx, n)
		if err != nil {
			return true, err
		}
		if !s.Down() {
			return true, nil
		}
	}
	return false, nil
}

// Intervention is what an operator has done to a unit. The zero value means nothing.
type Intervention struct {
	Unit    string
	Stopped bool // else it was restarted
}

func (i Intervention) String() string {
	switch {
	case i.Unit == "":
		return ""
	case i.Stopped:
		return i.Unit + " was stopped by hand"
	}
	return i.Unit + " was restarted by hand"
}

// ByHand tells what an operator has done to the units within the time in which the API has not worked.
// failed means that a unit is down because it has failed.
func (u *Units) ByHand(ctx context.Context, within time.Duration) (what Intervention, failed bool) {
	for _, n := range u.cfg.Units {
		s, err := u.cfg.Manager.State(ctx, n)
		switch {
		case err != nil:
		case s.Sub == "auto-restart", s.Result == "start-limit-hit":
			failed = true
		case s.Down() && s.Restart != "always" && s.Result != "success": // k3s also ends with an error when it is stopped
			failed = true
		case s.Down(), s.Active == "deactivating" && s.Result == "success":
			what = Intervention{Unit: n, Stopped: true}
		case s.Restarts == 0 && (s.Active == "activating" || s.Age < within):
			what = cmp.Or(what, Intervention{Unit: n})
		}
	}
	return what, failed
}

// loadNotFound is the load state of a unit that systemd does not have.
const loadNotFound = "not-found"

// EnterStandby starts the units that run on a standby.
func (u *Units) EnterStandby(ctx context.Context) error {
	u.clearFailures(ctx, u.cfg.Units)
	return u.eachStandbyUnit(ctx, u.cfg.StandbyUnits, u.cfg.Manager.Start)
}

// LeaveStandby stops them again.
func (u *Units) LeaveStandby(ctx context.Context) error {
	reversed := slices.Clone(u.cfg.StandbyUnits)
	slices.Reverse(reversed)
	err := u.eachStandbyUnit(ctx, reversed, u.cfg.Manager.Stop)
	u.clearFailures(ctx, u.cfg.StandbyUnits)
	return err
}

// clearFailures resets units that relevo has stopped, so that they do not count as failed. One
// may have been killed because it did not stop, and k3s always exits with an error.
func (u *Units) clearFailures(ctx context.Context, units []string) {
	if err := u.eachStandbyUnit(ctx, units, u.cfg.Manager.ResetFailed); err != nil {
		u.cfg.Log.Warn("units that relevo stopped may be shown as failed", "err", err)
	}
}

// eachStandbyUnit calls do for each unit, and leaves out those that may be missing and are.
func (u *Units) eachStandbyUnit(ctx context.Context, units []string, do func(context.Context, string) error) error {
	var errs []error
	for _, n := range units {
		if u.cfg.StandbyIfThere {
			if s, err := u.cfg.Manager.State(ctx, n); err == nil && s.Load == loadNotFound {
				continue
			}
		}
		errs = append(errs, do(ctx, n))
	}
	return errors.Join(errs...)
}

const dropInName = "50-relevo.conf"

// dropIn returns the text of a unit's drop-in. killAll adds the line that ends all processes of
// the unit.
func (u *Units) dropIn(killAll bool) string {
	text := "# Written by relevo: without the master lease this unit does not start.\n" +
		"# `relevo status` tells who holds it; removing the package removes this file.\n" +
		"[Unit]\n" + u.assertions() + "[Service]\nExecCondition=" + u.cfg.LeaseCommand + "\n" + u.environment()
	if killAll {
		text += killWholeUnit
	}
	return text
}

// assertions returns the lines with which `systemctl start` fails on a standby. If only ExecCondition= refuses a
// unit, that command succeeds and starts nothing.
func (u *Units) assertions() (lines string) {
	either := ""
	if len(u.cfg.LeaseFiles) > 1 {
		either = "|" // systemd then names no path when it refuses
	}
	for _, path := range u.cfg.LeaseFiles {
		lines += "AssertPathExists=" + either + path + "\n"
	}
	return lines
}

// environment returns the line with which a unit gets the variables for one start.
func (u *Units) environment() string {
	if u.cfg.Variables == nil {
		return ""
	}
	return "EnvironmentFile=-" + u.cfg.EnvironmentFile + "\n"
}

// suffices reports whether the drop-in of an earlier release lacks only what a running unit does not need. The
// assertions matter on a standby, and the variables in a takeover.
func (u *Units) suffices(was string, killAll bool) bool {
	withoutVariables := strings.Replace(u.dropIn(killAll), u.environment(), "", 1)
	return was == withoutVariables || was == strings.Replace(withoutVariables, "[Unit]\n"+u.assertions(), "", 1)
}

// killWholeUnit is for units that would leave processes behind when they stop. InstallDropIns
// recognizes its own text by it.
const killWholeUnit = "# Nothing of it may outlive the lease.\nKillMode=control-group\n"

// InstallDropIns writes a drop-in for every service, which lets it start only with the lease.
// It does not touch units that run.
//
// If a unit leaves processes behind when it stops, the drop-in also ends those: without the
// lease they would be part of a second master. The exception is a unit that manages processes
// of others (Delegate=), which are no control plane.
func (u *Units) InstallDropIns(ctx context.Context) error {
	changed := false
	for _, n := range u.cfg.Units {
		if !strings.HasSuffix(n, ".service") {
			continue
		}
		dir := filepath.Join(u.cfg.DropInDir, n+".d")
		path := filepath.Join(dir, dropInName)
		was, err := os.ReadFile(path)
		there := err == nil
		s, err := u.cfg.Manager.State(ctx, n)
		if err != nil { // the condition on the lease matters more
			u.cfg.Log.Warn("cannot tell whether a unit leaves processes behind", "unit", n, "err", err)
		}
		// Once this file has the line, systemd no longer reports what the unit itself says.
		killAll := !s.Delegate && (s.Outlived() || there && strings.Contains(string(was), killWholeUnit))
		if there && string(was) == u.dropIn(killAll) {
			continue
		}
		// An upgrade restarts the agent while its lease runs out, and systemd takes seconds to reload on a small
		// board.
		if !s.Down() && u.suffices(string(was), killAll) {
			continue
		}
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("bind %s to the lease: %w", n, err)
		}
		if err := durable.Replace(path, []byte(u.dropIn(killAll)), 0o644); err != nil {
			return fmt.Errorf("bind %s to the lease: %w", n, err)
		}
		u.cfg.Log.Info("unit is bound to the lease", "unit", n, "file", path, "with its children", killAll)
		changed = true
	}
	if !changed {
		return nil
	}
	return u.cfg.Manager.Reload(ctx)
}
