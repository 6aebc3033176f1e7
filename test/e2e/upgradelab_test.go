//go:build e2e

package e2e

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/short"
)

// releasedDeb returns the package of a release.
func releasedDeb(t *testing.T, version string) string {
	t.Helper()
	deb, err := hosts.ReleasedDeb(t.Context(), os.Stderr, version)
	if skip, isSkip := errors.AsType[*hosts.SkipError](err); isSkip {
		t.Skip("SKIPPED: " + skip.Reason)
	}
	ok(t, err)
	return deb
}

// firstWithVolumes is the first release that has `relevo volume`.
const firstWithVolumes = "0.0.4"

// runOldReleases runs a subtest, named by the commit, for each release from first up to the one before end.
// .ci/run leaves them to a shard.
func runOldReleases(t *testing.T, first, end string, test func(t *testing.T, release string)) {
	for _, release := range slices.Sorted(maps.Keys(hosts.Releases)) {
		if release >= first && release < end {
			t.Run(hosts.Releases[release], func(t *testing.T) {
				short.LeaveOut(t)
				t.Parallel()
				test(t, release)
			})
		}
	}
}

// upgradeHost installs this version beside a running agent, and waits until the voter has heard of that.
func (c *cluster) upgradeHost(t *testing.T, n *node) {
	t.Helper()
	present := debFile(t, version)
	ok(t, c.installDeb(within(t, 2*time.Minute), n, present))
	c.voter().waitVersion(t, n, version)
}

// waitVersion waits until this host lists a member with a version.
func (n *node) waitVersion(t *testing.T, member *node, version string) {
	t.Helper()
	n.waitPrints(t, `relevo members -o json | tr -d ' \n' | grep -o '"node":"`+member.Name+`"[^}]*'`, version)
}

// upgradeStopped upgrades all hosts to this version with the commands of docs/upgrade.md for stopped agents.
func (c *cluster) upgradeStopped(t *testing.T) {
	t.Helper()
	present := debFile(t, version)
	for _, n := range c.nodes {
		ok(t, n.CopyIn(stepContext(t), present, "/root/relevo.deb", 0o644))
	}
	for _, line := range manualLines(t, "upgrade.md", "From release 8 or earlier") {
		command, comment, _ := strings.Cut(strings.TrimPrefix(line, "sudo "), "#")
		script := "cd /root; " + strings.Replace(command, "apt install", "apt install -y", 1)
		switch {
		case strings.Contains(command, "relevo resume"):
			c.waitMaster(3*time.Minute, "", 0)
			c.voter().resume(t)
		case strings.Contains(comment, "on one host"):
			c.voter().must(t, script)
		default:
			all, ctx := errgroup.WithContext(within(t, 5*time.Minute))
			for _, n := range c.nodes {
				all.Go(func() error {
					_, err := n.Script(ctx, script)
					return err
				})
			}
			ok(t, all.Wait())
		}
	}
	for _, n := range c.nodes {
		c.voter().waitVersion(t, n, version)
	}
}

// copyPackages copies the named packages, which were built together with deb, to /root. It skips those that the build
// lacks, since the first releases had fewer.
func (n *node) copyPackages(t *testing.T, deb string, names ...string) {
	t.Helper()
	for _, name := range names {
		files, err := filepath.Glob(filepath.Join(filepath.Dir(deb), name+"_*.deb"))
		ok(t, err)
		for _, file := range files {
			ok(t, n.CopyIn(stepContext(t), file, "/root/"+name+".deb", 0o644))
		}
	}
}

// checkRefusal checks that a command fails with the message of packaging/preinst.
func (n *node) checkRefusal(t *testing.T, install string) {
	t.Helper()
	out, err := n.Script(within(t, 2*time.Minute), install+" 2>&1")
	t.Logf("%s$ %s\n%s", n.Name, install, out)
	if err == nil || !strings.Contains(out, "the running agent is older than release 9") {
		t.Fatalf("want a refusal, got the error %v", err)
	}
}

// checkUpgradeRefused checks that apt refuses this version of the named packages, and changes nothing. The packages stay
// in /root, where upgradeStopped finds them.
func (n *node) checkUpgradeRefused(t *testing.T, names ...string) {
	t.Helper()
	const state = `apt-get check -qq; dpkg --audit; dpkg-query -Wf '${Package} ${Version} ${db:Status-Status}\n' 'relevo*' | grep -v not-installed
md5sum /usr/bin/relevo; systemctl show --property=MainPID,ActiveState relevo.service relevo-web.service`
	before := n.must(t, state)
	n.copyPackages(t, debFile(t, version), names...)
	n.checkRefusal(t, "apt install -y /root/relevo*.deb")
	if after := n.must(t, state); after != before {
		t.Errorf("after the refusal %s has:\n%s\nbefore:\n%s", n.Name, after, before)
	}
}
