package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	aptUnit   = "relevo-apt.service"
	aptLog    = step.Dir + "/apt.log"
	aptStatus = step.Dir + "/apt.status" // the exit status, or the name of a signal
)

// upgradeArgs returns the arguments of apt-get for an upgrade that installs new dependencies, such as a kernel, and
// removes nothing.
func (t *task) upgradeArgs(extra ...string) []string {
	args := []string{"upgrade", "--with-new-pkgs", "--fix-broken", "--no-remove", "--assume-yes", "--quiet",
		"-oDpkg::Options::=--force-confdef", "-oDpkg::Options::=--force-confold", "-oDpkg::Use-Pty=0", "-oAPT::Keep-Downloaded-Packages=false"}
	if step.Exists(t.pinFile()) {
		args = append(args, "-oDir::Etc::Preferences="+t.pinFile())
	}
	return append(args, extra...)
}

// queryUpgrade runs the upgrade with a flag that makes it print and change nothing.
func (t *task) queryUpgrade(ctx context.Context, flag string) (string, error) {
	out, err := t.Run(ctx, "apt-get", t.upgradeArgs("-oDebug::NoLocking=1", flag)...)
	if err != nil {
		return "", t.aptError(out, err)
	}
	return out, nil
}

func (t *task) simulate(ctx context.Context) (simulation, error) {
	out, err := t.queryUpgrade(ctx, "--simulate")
	return parseSimulation(out), err
}

// apt runs apt-get or dpkg without prompts, once their lock is free, and returns the output. The command gets its own
// unit, so that neither `relevo update stop` nor the step's time limit kills dpkg in the middle of a package.
func (t *task) apt(ctx context.Context, name string, args ...string) (out string, err error) {
	err = t.Until(ctx, func() error {
		if err := t.checkAptIdle(ctx); err != nil {
			return err
		}
		t.Note(name + " " + args[0])
		err := t.runAptUnit(ctx, name, args)
		out = step.ReadText(t.Root + aptLog)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if containsAny(out, []string{"Could not get lock", "locked by another process"}) {
			return errors.New("waiting for another program to release apt's lock")
		}
		return wait.Permanent(t.aptError(out, err))
	})
	return out, err
}

func (t *task) aptError(out string, err error) error {
	line := diskFullLine(out)
	if line == "" {
		return aptFailure(out, err)
	}
	err = fmt.Errorf("%w: %s (%.200s); %s", errDiskFull, t.describeFreeSpace(), line, spaceAdvice)
	if names := failedPackages(out); len(names) > 0 {
		return fmt.Errorf("the package %.200s has failed: %w", strings.Join(names, ", "), err)
	}
	return err
}

// runAptUnit runs a command in aptUnit until it ends. It polls, because `systemd-run --wait` needs the D-Bus daemon,
// which DietPi lacks, and a direct connection to systemd ends when a package has systemd re-execute itself.
func (t *task) runAptUnit(ctx context.Context, name string, args []string) error {
	_ = os.Remove(t.Root + aptLog) // neither may exist
	_ = os.Remove(t.Root + aptStatus)
	command := []string{"--unit=" + aptUnit, "--collect", "--quiet", "--nice=10", "-pCPUWeight=20", "-pIOWeight=20",
		"-pEnvironmentFile=-/etc/environment", "-pStandardOutput=append:" + aptLog, "-pKillMode=process",
		"-pExecStopPost=/bin/sh -c 'printenv EXIT_STATUS >" + aptStatus + "'",
		"env", "LC_ALL=C", "DEBIAN_FRONTEND=noninteractive", "APT_LISTCHANGES_FRONTEND=none", "APT_LISTBUGS_FRONTEND=none", "UCF_FORCE_CONFFOLD=1", name}
	if _, err := t.Run(ctx, "systemd-run", append(command, args...)...); err != nil {
		return err
	}
	if err := wait.Retry(ctx, 0, func() error { return t.checkAptIdle(ctx) }); err != nil {
		return err
	}
	if status := strings.TrimSpace(step.ReadText(t.Root + aptStatus)); status != "0" {
		return fmt.Errorf("exit status %s; %s and `journalctl -u %s` there show why", cmp.Or(status, "unknown"), aptLog, aptUnit)
	}
	return nil
}

func (t *task) checkAptIdle(ctx context.Context) error {
	state, err := t.Systemd.State(ctx, aptUnit)
	if err != nil {
		return err
	}
	if !state.Down() {
		return errors.New("waiting for " + aptUnit + " to finish")
	}
	return nil
}
