package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/update"
	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/util/durable"
)

// shownPackages limits the package names in a host's facts.
const shownPackages = 40

// fetchPackages refreshes the package lists and downloads the upgrades.
func (t *task) fetchPackages(ctx context.Context) error {
	t.marker.Skipped = update.Skipped{Reboot: t.marker.Skipped.Reboot}
	err := t.download(ctx)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if t.marker.Baseline != nil { // an earlier update may be the cause, and must not spread
		return err
	}
	if t.WindowEnd.IsZero() && (errors.Is(err, errFetch) || errors.Is(err, errDiskFull)) {
		return err // an operator is there to fix it
	}
	t.reportSkipped(&t.marker.Skipped.Host, "no packages were installed: "+err.Error())
	return nil
}

func (t *task) download(ctx context.Context) error {
	if err := os.RemoveAll(t.pinFile()); err != nil {
		return err
	}
	if t.dpkgInterrupted() {
		t.configurePending(ctx)
	}
	if err := t.refreshLists(ctx); err != nil {
		return err
	}
	out, err := t.apt(ctx, "apt-get", t.upgradeArgs("--download-only")...)
	if errors.Is(err, errFetch) {
		err = t.downloadAvailable(ctx, out)
	}
	if err != nil {
		return err
	}
	return t.checkSpace(ctx)
}

// refreshLists fails only if no source works.
func (t *task) refreshLists(ctx context.Context) error {
	out, err := t.apt(ctx, "apt-get", "update", "--quiet", "-oAPT::Update::Error-Mode=any")
	if err == nil || ctx.Err() != nil || errors.Is(err, errDiskFull) {
		return err
	}
	failed, anyWorks := sourceResults(out)
	if !anyWorks {
		return err
	}
	reason := cmp.Or(strings.Join(failed, ", "), err.Error())
	t.reportSkipped(&t.marker.Skipped.Sources, fmt.Sprintf("not every apt source was refreshed: %.400s; fix or remove the source in /etc/apt", reason))
	return nil
}

// downloadAvailable repeats a download without the versions that failed in log. The lists of a source outlive it, and
// keep offering its packages.
func (t *task) downloadAvailable(ctx context.Context, log string) error {
	if err := t.refreshLists(ctx); err != nil { // the whole network may have failed
		return err
	}
	uris, err := t.queryUpgrade(ctx, "--print-uris")
	if err != nil {
		return err
	}
	names, pins := pinFailedDownloads(uris, log)
	pins += step.ReadText(t.Root + "/etc/apt/preferences")
	if err := durable.Replace(t.pinFile(), []byte(pins), 0o644); err != nil {
		return err
	}
	if _, err := t.apt(ctx, "apt-get", t.upgradeArgs("--download-only")...); err != nil {
		return err
	}
	if len(names) > 0 {
		t.reportSkipped(&t.marker.Skipped.Downloads, fmt.Sprintf("packages that could not be downloaded were kept back: %.300s", strings.Join(names, ", ")))
	}
	return nil
}

// pinFile replaces /etc/apt/preferences in relevo's own runs of apt-get, from a download to its installation.
func (t *task) pinFile() string { return filepath.Join(t.Config.DataDir, "apt-preferences") }

func (t *task) installPackages(ctx context.Context) error {
	defer os.Remove(t.pinFile())
	if t.marker.Skipped.Host != "" {
		return nil
	}
	if t.dpkgInterrupted() { // this step is being repeated after a power cut
		if err := t.download(ctx); err != nil {
			return err
		}
	}
	pending, err := t.simulate(ctx)
	if err != nil {
		return err
	}
	if len(pending.configure) == 0 || t.missedWindow() {
		return nil
	}
	if err := t.beginTurn(ctx); err != nil {
		return err
	}
	names := slices.Concat(t.marker.Packages, pending.configure)
	slices.Sort(names)
	t.marker.Packages = slices.Compact(names)
	if err := t.saveMarker(); err != nil {
		return err
	}
	out, err := t.apt(ctx, "apt-get", t.upgradeArgs()...)
	if err == nil || ctx.Err() != nil || !t.onlyOldFailures(out) {
		return err
	}
	t.configurePending(ctx) // apt may have stopped before it configured the others
	if len(t.newlyBroken(ctx)) > 0 {
		return err
	}
	t.reportSkipped(&t.marker.Skipped.Broken, "as before the update, "+err.Error())
	return nil
}

// onlyOldFailures reports whether apt has failed on packages that were all broken before the turn.
func (t *task) onlyOldFailures(out string) bool {
	failed := failedPackages(out)
	isNew := func(name string) bool { return !slices.Contains(t.marker.Baseline.BrokenPackages, name) }
	return len(failed) > 0 && !slices.ContainsFunc(failed, isNew)
}

// dpkgInterrupted reports whether dpkg has left its journal behind, in which case apt-get refuses to run.
func (t *task) dpkgInterrupted() bool {
	journal, _ := os.ReadDir(t.Root + "/var/lib/dpkg/updates") // a host may have no dpkg
	return len(journal) > 0
}

func (t *task) configurePending(ctx context.Context) {
	_, _ = t.apt(ctx, "dpkg", "--configure", "--pending", "--force-confdef", "--force-confold") // brokenPackages finds what failed
}

// brokenPackage is a package whose installation has not finished.
type brokenPackage struct {
	name, state string
	critical    bool // the host may not come back from a reboot without it
}

func (p brokenPackage) Error() string {
	return fmt.Sprintf("the package %s is %s: `sudo apt-get install --fix-broken` there finishes it, or shows why not", p.name, p.state)
}

// bootPackages are parts of the names of packages that write to /boot.
var bootPackages = []string{"linux-image", "kernel", "initramfs", "dracut", "firmware", "bootloader", "u-boot", "grub", "dkms"}

// basePackages are parts of the names of packages that a host needs to rejoin its cluster, whatever their priority.
var basePackages = []string{"libc6", "systemd", "network-manager", "dhcpcd", "wpasupplicant", "openssh", "cryptsetup", "lvm2", "mdadm", "relevo"}

func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

func (t *task) brokenPackages(ctx context.Context) (broken []brokenPackage) {
	out, _ := t.Run(ctx, "dpkg-query", "--show", "--showformat=${Package} ${db:Status-Status} ${Priority}\n") // a host may have no dpkg
	for line := range strings.Lines(out) {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		state, priority, _ := strings.Cut(rest, " ")
		if state != "unpacked" && !strings.HasPrefix(state, "half-") {
			continue
		}
		critical := priority == "required" || priority == "important" || containsAny(name, bootPackages) || containsAny(name, basePackages)
		broken = append(broken, brokenPackage{name, state, critical})
	}
	return broken
}

// newlyBroken returns the packages that broke in the current turn.
func (t *task) newlyBroken(ctx context.Context) []brokenPackage {
	before := t.marker.Baseline
	if before == nil {
		return nil
	}
	return slices.DeleteFunc(t.brokenPackages(ctx), func(p brokenPackage) bool { return slices.Contains(before.BrokenPackages, p.name) })
}

// describePackages adds the pending upgrades to f. It does not refresh the lists.
func (t *task) describePackages(ctx context.Context, f *plan.Facts) {
	pending, err := t.simulate(ctx)
	if errors.Is(err, exec.ErrNotFound) {
		f.NoApt = "apt-get is not installed"
	}
	if err != nil {
		f.Unknown = err.Error()
	}
	f.Count = len(pending.configure)
	f.Packages = pending.configure[:min(f.Count, shownPackages)]
	f.Kept = pending.keptBack[:min(len(pending.keptBack), shownPackages)]
	if info, err := os.Stat(t.Root + "/var/lib/apt/lists/partial"); err == nil { // each refresh touches it
		f.Lists = info.ModTime().UTC()
	}
}
