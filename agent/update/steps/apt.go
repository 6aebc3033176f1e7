package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/update/plan"
	"relevo.dev/relevo/agent/util/wait"
)

// upgrade installs new packages that others need, such as a kernel, and removes none. Packages on hold stay.
var upgrade = []string{"apt-get", "upgrade", "--with-new-pkgs", "--fix-broken", "--no-remove", "--assume-yes", "--quiet",
	"-oDpkg::Options::=--force-confdef", "-oDpkg::Options::=--force-confold", "-oDpkg::Use-Pty=0", "-oAPT::Keep-Downloaded-Packages=false"}

const (
	aptUnit   = "relevo-apt.service"
	aptLog    = step.Dir + "/apt.log"
	aptStatus = step.Dir + "/apt.status" // the exit status, or the name of a signal
	// shownPackages is how many names a board tells.
	shownPackages = 40
)

// waitingPackages returns the packages that an upgrade would install or finish, by the lists that are there, and those
// that it would keep back.
func waitingPackages(ctx context.Context) (names, kept []string, err error) {
	cmd := exec.CommandContext(ctx, upgrade[0], append(upgrade[1:], "--simulate")...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return nil, nil, aptFailure(string(out), err)
	}
	for line := range strings.Lines(string(out)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "Conf" {
			names = append(names, f[1])
		}
	}
	slices.Sort(names)
	return slices.Compact(names), listAfter(string(out), "The following packages have been kept back:"), nil
}

// listAfter returns the words of the indented lines that follow a heading.
func listAfter(out, heading string) (words []string) {
	_, rest, _ := strings.Cut(out, heading+"\n")
	for line := range strings.Lines(rest) {
		if !strings.HasPrefix(line, " ") {
			break
		}
		words = append(words, strings.Fields(line)...)
	}
	return words
}

// halfInstalled names a package whose installation has not ended.
func (t *task) halfInstalled(ctx context.Context) error {
	out, _ := t.Run(ctx, "dpkg-query", "--show", "--showformat=${Package} ${db:Status-Status}\n") // a board may have no dpkg
	for line := range strings.Lines(out) {
		if name, state, _ := strings.Cut(strings.TrimSpace(line), " "); state == "unpacked" || strings.HasPrefix(state, "half-") {
			return fmt.Errorf("the package %s is %s: `sudo apt-get install --fix-broken` there finishes it, or shows why not", name, state)
		}
	}
	return nil
}

// aptFailure returns the first reason in the output of apt or dpkg, with the packages that it names.
func aptFailure(out string, err error) error {
	packages := listAfter(out, "Errors were encountered while processing:")
	for i, p := range packages {
		packages[i], _, _ = strings.Cut(p[strings.LastIndex(p, "/")+1:], "_") // it may be the file of one
	}
	lines := strings.Split(out, "\n")
	for i, line := range lines {
		switch {
		case strings.HasPrefix(line, "dpkg: error processing") && len(packages) > 0 && i+1 < len(lines):
			return fmt.Errorf("the package %s has failed: %s; "+aptLog+" there has what it said: mend that, or remove the package, "+
				"or go back with `sudo apt-get install %s=VERSION` and `sudo apt-mark hold %[3]s`",
				strings.Join(packages, ", "), strings.TrimSpace(lines[i+1]), packages[0])
		case strings.HasPrefix(line, "E: Failed to fetch") && !strings.Contains(out, "No space left"):
			return fmt.Errorf("apt-get says: %.300s; check its way to the internet, and its sources", strings.TrimPrefix(line, "E: "))
		case strings.HasPrefix(line, "E: "), strings.HasPrefix(line, "dpkg: error:"), strings.HasPrefix(line, "dpkg: unrecoverable"):
			return fmt.Errorf("apt-get says: %.300s", strings.TrimPrefix(line, "E: "))
		}
	}
	return fmt.Errorf("apt-get: %w", err)
}

// apt runs apt-get or dpkg, after others that have the lock. It has a unit of its own, so that neither `relevo update stop`
// nor the step's limit ends dpkg in the middle of a package. Nobody is asked: defaults are taken, and edited files stay.
func (t *task) apt(ctx context.Context, command ...string) error {
	return t.Until(ctx, func() error {
		if !t.aptIsDown(ctx) {
			return errors.New("waiting for the apt-get of an earlier run")
		}
		t.Note(command[0] + " " + command[1])
		err := t.runAptUnit(ctx, command)
		out := step.ReadText(aptLog)
		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case strings.Contains(out, "Could not get lock") || strings.Contains(out, "locked by another process"):
			return errors.New("waiting for another program that has the lock of apt")
		}
		return wait.Permanent(aptFailure(out, err))
	})
}

// runAptUnit runs a command in aptUnit until it ends. It polls, because `systemd-run --wait` needs the D-Bus daemon,
// which DietPi lacks, and a direct connection to systemd ends when a package has systemd re-execute itself.
func (t *task) runAptUnit(ctx context.Context, command []string) error {
	_ = os.Remove(aptLog) // neither may exist
	_ = os.Remove(aptStatus)
	args := []string{"--unit=" + aptUnit, "--collect", "--quiet", "--nice=10", "-pCPUWeight=20", "-pIOWeight=20",
		"-pEnvironmentFile=-/etc/environment", "-pStandardOutput=append:" + aptLog, "-pKillMode=process",
		"-pExecStopPost=/bin/sh -c 'printenv EXIT_STATUS >" + aptStatus + "'",
		"env", "LC_ALL=C", "DEBIAN_FRONTEND=noninteractive", "APT_LISTCHANGES_FRONTEND=none", "APT_LISTBUGS_FRONTEND=none", "UCF_FORCE_CONFFOLD=1"}
	if _, err := t.Run(ctx, "systemd-run", append(args, command...)...); err != nil {
		return err
	}
	for !t.aptIsDown(ctx) {
		if !wait.For(ctx, 500*time.Millisecond) {
			return fmt.Errorf("wait for %s: %w", aptUnit, ctx.Err())
		}
	}
	if status := strings.TrimSpace(step.ReadText(aptStatus)); status != "0" {
		return fmt.Errorf("exit status %s; %s and `journalctl -u %s` there show why", cmp.Or(status, "unknown"), aptLog, aptUnit)
	}
	return nil
}

func (t *task) aptIsDown(ctx context.Context) bool {
	s, err := t.Systemd.State(ctx, aptUnit)
	return err == nil && s.Down()
}

func (t *task) fetchPackages(ctx context.Context) error {
	// A package that a power cut has left half done would make apt-get refuse. One that fails is named by the upgrade.
	if broken, _ := os.ReadDir("/var/lib/dpkg/updates"); len(broken) > 0 {
		_ = t.apt(ctx, "dpkg", "--configure", "--pending", "--force-confdef", "--force-confold")
	}
	if err := t.apt(ctx, "apt-get", "update", "--quiet", "-oAPT::Update::Error-Mode=any"); err != nil {
		return err
	}
	return t.apt(ctx, append(upgrade, "--download-only")...)
}

func (t *task) installPackages(ctx context.Context) error {
	if broken, _ := os.ReadDir("/var/lib/dpkg/updates"); len(broken) > 0 { // this step is repeated after a power cut
		if err := t.fetchPackages(ctx); err != nil {
			return err
		}
	}
	names, _, err := waitingPackages(ctx)
	if err != nil || len(names) == 0 {
		return err
	}
	m, err := t.takeTurn(ctx)
	if m == nil {
		return err
	}
	m.Packages = slices.Compact(slices.Sorted(slices.Values(append(m.Packages, names...))))
	if err := t.note(m); err != nil {
		return err
	}
	return t.apt(ctx, upgrade...)
}

// describePackages tells what apt knows. It does not ask the sources.
func describePackages(ctx context.Context, f *plan.Facts) {
	names, kept, err := waitingPackages(ctx)
	if errors.Is(err, exec.ErrNotFound) {
		f.NoApt = "it has no apt-get"
	}
	if err != nil {
		f.Unknown = err.Error()
	}
	f.Count, f.Packages, f.Kept = len(names), names[:min(len(names), shownPackages)], kept[:min(len(kept), shownPackages)]
	if info, err := os.Stat("/var/lib/apt/lists/partial"); err == nil { // each refresh touches it
		f.Lists = info.ModTime().UTC()
	}
}
