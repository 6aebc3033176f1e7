package controlplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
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
	// SkipMissingStandbyUnits allows a standby unit not to be installed: a unit that systemd does not have is then
	// skipped. Not every k3s server is a node of its cluster while it is a standby.
	SkipMissingStandbyUnits bool
	Manager                 Manager
	LeaseCommand            string   // the ExecCondition= of every unit
	LeaseFiles              []string // one of them exists whenever LeaseCommand may succeed
	DropInDir               string   // /etc/systemd/system
	Hot                     Hot      // nil = nothing of the control plane runs on a standby
	// Exec returns the command that a unit runs; nil = not known.
	Exec func(ctx context.Context, unit string) (systemd.Exec, error)
	// Variables returns the lines of EnvironmentFile for the start that is about to begin; nil = there never are any.
	Variables       func(ctx context.Context) string
	EnvironmentFile string // exists only during a start with variables
	// StartDropIns returns drop-ins, by unit, for the start that is about to begin; nil = there never are any.
	StartDropIns   func(ctx context.Context) map[string]string
	StartDropInDir string // /run/systemd/system
	Log            *slog.Logger
}

// Hot keeps a unit running on a standby; see package hotstandby.
type Hot interface {
	Exempt(unit string) bool                 // reports whether the unit runs for the standby, and not as part of a master
	Resume(ctx context.Context, unit string) // hands the running unit to the master, before its start
	Cool(ctx context.Context) error          // stops the unit that runs for the standby
}

// Units is a control plane that consists of systemd units.
type Units struct{ cfg Config }

// New returns the control plane of cfg.
func New(cfg Config) *Units { return &Units{cfg} }

// Check returns an error for each unit that systemd has not loaded, except for a standby unit that may be missing.
func (u *Units) Check(ctx context.Context) error {
	var errs []error
	for _, unit := range slices.Concat(u.cfg.Units, u.cfg.StandbyUnits) {
		switch state, err := u.cfg.Manager.State(ctx, unit); {
		case err != nil:
			errs = append(errs, err)
		case state.Load == loadNotFound && u.cfg.SkipMissingStandbyUnits && slices.Contains(u.cfg.StandbyUnits, unit):
		case state.Load != "loaded":
			errs = append(errs, fmt.Errorf("unit %s is %s for systemd: install it, or correct candidate.control_plane in the configuration", unit, state.Load))
		}
	}
	return errors.Join(errs...)
}

// startRetryPause is the pause before a unit is started again.
const startRetryPause = 300 * time.Millisecond

// reloadLimit ends the wait for systemd to forget the drop-ins of a start. It reloads all the same.
const reloadLimit = time.Second

// slowFailure is the time after which a failed start may be due to a slow datastore. The API server gives up on that
// after 20 s, and exits at once on wrong settings.
const slowFailure = 15 * time.Second

// Start starts every unit in order, and leaves those alone that are active.
//
// systemd refuses a unit if the lease is nearly over. Start then tries again until ctx ends,
// because the lease is either renewed in a moment or lost. Giving up instead would cost more: a
// host whose promotion failed must wait half a minute.
//
// It also tries again if a later unit fails slowly. kine listens only after its VACUUM, and each successor would begin
// that anew.
func (u *Units) Start(ctx context.Context) error {
	if u.cfg.Variables != nil {
		u.setVariables(u.cfg.Variables(ctx))
		defer u.setVariables("") // a later restart, by systemd or by hand, must not get them
	}
	if u.cfg.StartDropIns != nil {
		u.setStartDropIns(ctx, u.cfg.StartDropIns(ctx))
		defer func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reloadLimit)
			defer cancel()
			u.setStartDropIns(ctx, nil)
		}()
	}
	for i, unit := range u.cfg.Units {
		if u.cfg.Hot != nil {
			u.cfg.Hot.Resume(ctx, unit)
		}
		err := u.startUnit(ctx, unit, i > 0)
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("%w; `journalctl -u %s` tells why it is late", err, unit)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// startUnit returns the error of the last attempt. followsOthers means that the unit may wait for an earlier one.
func (u *Units) startUnit(ctx context.Context, unit string, followsOthers bool) error {
	for {
		begin := time.Now()
		err := u.cfg.Manager.Start(ctx, unit)
		gaveUp := err != nil && followsOthers && time.Since(begin) >= slowFailure
		mayRetry := gaveUp || errors.Is(err, systemd.ErrRefused)
		if !mayRetry || !wait.For(ctx, startRetryPause) {
			return err
		}
	}
}

// setVariables replaces the environment file, or removes it if there are no lines. A failure is only logged, since the
// units also start without the file.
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
	for _, unit := range slices.Backward(u.cfg.Units) {
		errs = append(errs, u.stopUnit(ctx, unit))
	}
	return errors.Join(errs...)
}

// apiServerGrace is the time that a stopping kube-apiserver gets to finish its requests before it is killed. It accepts
// no new requests by then, and would only wait for clients that watch. Every write that it has acknowledged is in the
// datastore.
const apiServerGrace = 100 * time.Millisecond

// stopUnit stops a unit and waits for it. If the unit runs kube-apiserver, it is killed after apiServerGrace.
func (u *Units) stopUnit(ctx context.Context, unit string) error {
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
	for i, unit := range u.cfg.Units {
		wg.Go(func() { errs[i] = u.cfg.Manager.Kill(ctx, unit) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// AnyActive reports whether a process of the control plane may be running. That includes a unit
// that is starting, stopping, or between two restarts. If systemd does not answer, the result
// is true with an error.
func (u *Units) AnyActive(ctx context.Context) (bool, error) {
	for _, unit := range u.cfg.Units {
		if u.cfg.Hot != nil && u.cfg.Hot.Exempt(unit) {
			continue
		}
		state, err := u.cfg.Manager.State(ctx, unit)
		if err != nil {
			return true, err
		}
		if !state.Down() {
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

// FindIntervention tells from systemd's state whether a person or a crash has taken the API down. intervention names a
// unit that an operator has stopped, or has restarted less than apiDownFor ago. failed reports that a unit is down, or
// restarts, because it has failed.
func (u *Units) FindIntervention(ctx context.Context, apiDownFor time.Duration) (intervention Intervention, failed bool) {
	for _, unit := range u.cfg.Units {
		state, err := u.cfg.Manager.State(ctx, unit)
		switch {
		case err != nil:
		case state.Sub == "auto-restart", state.Result == "start-limit-hit":
			failed = true
		case state.Down() && state.Restart != "always" && state.Result != "success": // k3s also ends with an error when it is stopped
			failed = true
		case state.Down(), state.Active == "deactivating" && state.Result == "success":
			intervention = Intervention{Unit: unit, Stopped: true}
		case state.Restarts == 0 && (state.Active == "activating" || state.Age < apiDownFor): // started, but not by Restart=
			intervention = cmp.Or(intervention, Intervention{Unit: unit})
		}
	}
	return intervention, failed
}

// loadNotFound is the load state of a unit that systemd does not have.
const loadNotFound = "not-found"

// EnterStandby clears the failed state of the control plane's stopped units, and starts the units that run on a standby.
func (u *Units) EnterStandby(ctx context.Context) error {
	u.clearFailures(ctx, u.cfg.Units)
	return u.forEachUnit(ctx, u.cfg.StandbyUnits, u.cfg.Manager.Start)
}

// LeaveStandby stops the units that run on a standby, in reverse order, and clears their failed state.
func (u *Units) LeaveStandby(ctx context.Context) error {
	reversed := slices.Clone(u.cfg.StandbyUnits)
	slices.Reverse(reversed)
	err := u.forEachUnit(ctx, reversed, u.cfg.Manager.Stop)
	u.clearFailures(ctx, u.cfg.StandbyUnits)
	return err
}

// clearFailures resets the failed state of units that relevo has stopped. Such a unit may have been killed because it
// did not stop in time, and k3s always exits with an error.
func (u *Units) clearFailures(ctx context.Context, units []string) {
	if err := u.forEachUnit(ctx, units, u.cfg.Manager.ResetFailed); err != nil {
		u.cfg.Log.Warn("units that relevo stopped may be shown as failed", "err", err)
	}
}

// forEachUnit calls do for each unit, and joins the errors. With Config.SkipMissingStandbyUnits it skips the units that
// systemd does not have.
func (u *Units) forEachUnit(ctx context.Context, units []string, do func(context.Context, string) error) error {
	var errs []error
	for _, unit := range units {
		if u.cfg.SkipMissingStandbyUnits {
			if state, err := u.cfg.Manager.State(ctx, unit); err == nil && state.Load == loadNotFound {
				continue
			}
		}
		errs = append(errs, do(ctx, unit))
	}
	return errors.Join(errs...)
}

const dropInName = "50-relevo.conf"

// dropIn returns the text of the systemd drop-in that lets a unit start only while this host has the lease. killAll
// adds KillMode=control-group, so that no process of the unit outlives its stop.
func (u *Units) dropIn(killAll bool) string {
	text := "# Written by relevo: without the master lease this unit does not start.\n" +
		"# `relevo status` tells who holds it; removing the package removes this file.\n" +
		"[Unit]\n" + u.assertions() + "[Service]\nExecCondition=" + u.cfg.LeaseCommand + "\n" + u.environmentLine()
	if killAll {
		text += killWholeUnit
	}
	return text
}

// assertions returns the drop-in's AssertPathExists= lines for the lease files. They make `systemctl start` fail on a
// standby. With ExecCondition= alone, `systemctl start` would report success although it starts nothing.
func (u *Units) assertions() (lines string) {
	orPrefix := ""
	if len(u.cfg.LeaseFiles) > 1 {
		orPrefix = "|" // one path suffices; only used for several, since systemd then names no path when it refuses
	}
	for _, path := range u.cfg.LeaseFiles {
		lines += "AssertPathExists=" + orPrefix + path + "\n"
	}
	return lines
}

// environmentLine returns the EnvironmentFile= line through which a unit gets the variables for one start; "" = there
// are never any.
func (u *Units) environmentLine() string {
	if u.cfg.Variables == nil {
		return ""
	}
	return "EnvironmentFile=-" + u.cfg.EnvironmentFile + "\n"
}

// isUsableOldDropIn reports whether installed, which an earlier release or configuration has left, is good enough for a
// unit that already runs.
func (u *Units) isUsableOldDropIn(installed string, killAll bool) bool {
	// A running unit does not need these lines: EnvironmentFile= matters in a takeover, and AssertPathExists= on a standby.
	optionalLines := regexp.MustCompile(`(?m)^(\[Unit\]|AssertPathExists=.*|EnvironmentFile=.*)\n`)
	return optionalLines.ReplaceAllString(installed, "") == optionalLines.ReplaceAllString(u.dropIn(killAll), "")
}

// killWholeUnit is the part of a drop-in for units that would leave processes behind when they stop. InstallDropIns
// searches an installed drop-in for this text, so it must not change.
const killWholeUnit = "# Nothing of it may outlive the lease.\nKillMode=control-group\n"

// InstallDropIns writes a drop-in for every service, which lets it start only with the lease.
// It does not touch units that run.
//
// If a unit leaves processes behind when it stops, the drop-in also ends those: without the
// lease they would be part of a second master. The exception is a unit with Delegate=, such as k3s: what it leaves
// behind are the node's containers.
func (u *Units) InstallDropIns(ctx context.Context) error {
	if u.cfg.StartDropIns != nil {
		u.setStartDropIns(ctx, nil) // of an agent that was killed during a start
	}
	changed := false
	for _, unit := range u.cfg.Units {
		if !strings.HasSuffix(unit, ".service") {
			continue
		}
		dir := filepath.Join(u.cfg.DropInDir, unit+".d")
		path := filepath.Join(dir, dropInName)
		installed, err := os.ReadFile(path)
		exists := err == nil
		state, err := u.cfg.Manager.State(ctx, unit)
		if err != nil { // go on: the condition on the lease matters more than KillMode=
			u.cfg.Log.Warn("cannot tell whether a unit leaves processes behind", "unit", unit, "err", err)
		}
		// Once the drop-in sets KillMode=, systemd no longer reports the unit's own value.
		killsAllAlready := exists && strings.Contains(string(installed), killWholeUnit)
		killAll := !state.Delegate && (state.Outlived() || killsAllAlready)
		if exists && string(installed) == u.dropIn(killAll) {
			continue
		}
		// Spare a running master the reload, which takes seconds on a small board: an upgrade restarts the agent,
		// and the lease runs out meanwhile.
		if !state.Down() && u.isUsableOldDropIn(string(installed), killAll) {
			continue
		}
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fmt.Errorf("bind %s to the lease: %w", unit, err)
		}
		if err := durable.Replace(path, []byte(u.dropIn(killAll)), 0o644); err != nil {
			return fmt.Errorf("bind %s to the lease: %w", unit, err)
		}
		u.cfg.Log.Info("unit is bound to the lease", "unit", unit, "file", path, "with its children", killAll)
		changed = true
	}
	if !changed {
		return nil
	}
	return u.cfg.Manager.Reload(ctx)
}
