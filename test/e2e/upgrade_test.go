//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestUpgrade upgrades a cluster of the latest release host by host. It also upgrades one of each release without
// `relevo volume`, with stopped agents, which proves that their stored data opens. TestVolumesUpgrade has the others.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	t.Run(hosts.Releases[hosts.LatestRelease], rollingUpgradeTest)
	runOldReleases(t, "0.0.1", firstWithVolumes, stoppedUpgradeTest)
}

// rollingUpgradeTest moves the mastership during the upgrade, under writes. Old standbys have to follow a new master
// and the other way round, and each version has to take over with data that the other stored.
func rollingUpgradeTest(t *testing.T) {
	t.Parallel()
	old := releasedDeb(t, hosts.LatestRelease)
	debFile(t, version) // The compiler must not take the processors from running hosts.
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true})}
	c.setUp(options{ttl: longLease, extra: "max_failovers: 100\n"}, old)
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	w := c.startWriter(n4, "up")
	w.waitFor(t, 100, time.Minute)

	t.Log("a switchover from an old master to a new one")
	c.upgradeHost(t, n3)
	c.waitSameStatus(n1.Name, 2, "")
	n4.switchOver(t, n3.Name)
	c.waitReady(2*time.Minute, n3.Name, 2)
	c.waitStandbys(n3)
	w.waitFor(t, 100, time.Minute)
	c.checkNothingLost(w)

	t.Log("a failover from a new master to an old one")
	c.upgradeHost(t, n4) // so that both releases see the failover
	c.waitReady(2*time.Minute, n3.Name, 2)
	oldMaster := c.failOverByPowerCut(n3, 3)

	t.Log("a failover from an old master to a new one")
	standby := n1
	if oldMaster == n1 {
		standby = n2
	}
	c.upgradeHost(t, standby)
	c.waitStandbys(oldMaster)
	master := c.failOverByPowerCut(oldMaster, 4)
	c.upgradeHost(t, oldMaster)
	c.waitStandbys(master)
	c.waitNoProblems()

	t.Log("a downgrade")
	oldMaster.copyPackages(t, old, "relevo")
	oldMaster.must(t, "cd /root; apt install -y --allow-downgrades ./relevo*.deb")
	n4.waitVersion(t, oldMaster, hosts.LatestRelease)
	c.waitStandby(2*time.Minute, oldMaster.Name)
	c.waitReady(2*time.Minute, master.Name, 4)
	if changes := n4.changesOfMaster(t); len(changes) != 4 {
		t.Errorf("the history has %q, want the four terms", changes)
	}

	t.Log("the guard of the package")
	n4.must(t, "rm /usr/lib/systemd/system/relevo-log.service") // Now the package looks like one of release 8.
	n4.checkRefusal(t, "dpkg -i /root/relevo.deb")
	n4.must(t, "unshare --mount sh -c 'mount -t tmpfs none /run; dpkg -i /root/relevo.deb'") // A chroot has no systemd either.
	n4.must(t, "apt-get install -y --reinstall /root/relevo.deb")

	t.Log("the cluster is restricted")
	master.types(t, "restrict --yes", 1, oldMaster.Name, "it runs an earlier release")
	c.upgradeHost(t, oldMaster)
	c.waitStandbys(master)
	n4.waitPrints(t, "relevo status || true", "sudo relevo restrict")
	w = c.startPatientWriter()
	master.types(t, "restrict --yes", 0, "becomes a member")
	c.waitRotated(master, "the CA")
	n4.waitPrints(t, "test -e /etc/relevo/pki/ca.key || echo gone", "gone")
	n4.types(t, "pause", 1, onlyServers)
	n4.waitPrints(t, "relevo status", verdictOK(master.Name))
	c.goesOn(w, "the restriction", 2)
	c.checkNothingLost(w)
}

func stoppedUpgradeTest(t *testing.T, release string) {
	old := releasedDeb(t, release)
	debFile(t, version) // The compiler must not take the processors from running hosts.
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true})}
	c.setUp(options{ttl: longLease, noKey: release < "0.0.3"}, old)
	master := c.nodes[1]
	early := c.changeOldMaster(t, master)
	checkSuccessor := c.upgradeOldRelease(t, release, master, "/etc/kubernetes/pki/ca.crt")
	c.waitStandbys(master)
	checkSuccessor(c.failOverByPowerCut(master, 3))
	c.checkNothingLost(early)
}

// changeOldMaster gives a cluster of an old release some writes, a history, and a former master among its standbys.
func (c *cluster) changeOldMaster(t *testing.T, to *node) (ended *writer) {
	w := c.startPatientWriter()
	w.waitFor(t, 100, time.Minute)
	w.end()
	c.voter().waitSwitchoverPossible(t, to.Name)
	c.voter().must(t, "relevo switchover --to "+to.Name)
	c.waitReady(2*time.Minute, to.Name, 2)
	for _, n := range c.nodes[:3] {
		if n != to {
			c.waitStandby(2*time.Minute, n.Name)
		}
	}
	return w
}

// upgradeOldRelease upgrades that cluster with stopped agents. No request may fail from the refusal of apt to the end,
// and history, replicas and keys have to stay. checkSuccessor is for the master after the next failover.
func (c *cluster) upgradeOldRelease(t *testing.T, release string, master *node, kubernetesCA string) (checkSuccessor func(*node)) {
	voter := c.voter()
	master.copyPackages(t, releasedDeb(t, release), "relevo", "relevo-web")
	master.must(t, "cd /root; apt install -y ./relevo*.deb")

	keys := "md5sum /etc/relevo/gossip.key " + kubernetesCA
	keysBefore := master.must(t, keys)
	historyBefore := voter.changesOfMaster(t)
	controlPlane := c.controlPlaneState(master)
	w := c.startPatientWriter()
	master.checkUpgradeRefused(t, "relevo", "relevo-web", "relevo-apps")
	checkConverted := func() {}
	if release == "0.0.8" {
		checkConverted = voter.saveInOldEncodings(t)
	}
	c.upgradeStopped(t)
	checkConverted()
	c.goesOn(w, "the upgrade", 2)
	c.checkUndisturbed(t, master, controlPlane)
	c.checkNothingLost(w)
	c.waitReady(3*time.Minute, master.Name, 2)
	for _, n := range c.nodes {
		if history := n.changesOfMaster(t); len(history) != 2 || !slices.Equal(history, historyBefore) {
			t.Errorf("%s has the history %q, which was %q", n.Name, history, historyBefore)
		}
		log := n.must(t, "journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show --value --property=InvocationID relevo)")
		if strings.Contains(log, "the first replica is complete") {
			t.Errorf("%s has fetched its replica anew:\n%s", n.Name, log)
		}
	}
	voter.must(t, "relevo replica verify")
	return func(next *node) {
		c.checkNothingLost(w)
		if keysNow := next.must(t, keys); keysNow != keysBefore {
			t.Errorf("the new master has the keys\n%s\nand the old one had\n%s", keysNow, keysBefore)
		}
	}
}

// saveInOldEncodings writes files whose encodings release 8 has guessed. check fails unless the upgrade has converted them.
func (n *node) saveInOldEncodings(t *testing.T) (check func()) {
	n.must(t, `printf 'services:\n  dir: /srv/K\374che\n' >>/etc/relevo/relevo.yaml; relevo config check; mkdir -p /etc/relevo/services.d
ln -s /etc/relevo/services.d /srv/Küche
printf 'name: Büro\ntype: _http._tcp\nport: 80\n' | iconv -f UTF-8 -t UTF-16LE >/etc/relevo/services.d/office.yaml`)
	const owner = "stat -c '%U %G %a' /etc/relevo/relevo.yaml"
	ownerBefore := n.must(t, owner)
	return func() {
		n.types(t, "config check", 0)
		n.waitPrints(t, "grep dir: /etc/relevo/relevo.yaml", "/srv/Küche")
		n.waitPrints(t, "relevo services", "Büro")
		n.waitPrints(t, owner, ownerBefore)
	}
}

// failOverByPowerCut cuts the master's power under writes, of which none may be lost. It returns the master of the
// given term, once the old one is a standby.
func (c *cluster) failOverByPowerCut(master *node, term uint64) (next *node) {
	t := c.t
	t.Helper()
	w := c.startWriter(c.voter(), fmt.Sprint("cut", term))
	w.waitFor(t, 100, time.Minute)
	c.powerOff(master)
	next = c.node(c.waitMaster(2*time.Minute, "", term).Master.Node)
	w.waitFor(t, 50, time.Minute)
	c.checkNothingLost(w)
	c.waitSameStatus(next.Name, 1, master.Name)
	ok(t, master.Boot(stepContext(t)))
	c.waitStandbys(next)
	return next
}

// waitStandbys waits until both other candidates are ready and confirm writes, and no host reports a problem.
func (c *cluster) waitStandbys(master *node) {
	c.t.Helper()
	for _, n := range c.nodes[:3] {
		if n != master {
			c.waitStandby(2*time.Minute, n.Name)
		}
	}
	c.waitSameStatus(master.Name, 2, "")
	c.waitProtected(2)
}

// checkNothingLost ends a writer, and checks that the API has all its acknowledged writes.
func (c *cluster) checkNothingLost(w *writer) {
	c.t.Helper()
	w.end()
	if missing := c.check(w, c.voter()); len(missing) > 0 {
		c.t.Errorf("these acknowledged writes are lost: %v", missing)
	}
}

// changesOfMaster returns the entries of `relevo history` as text, with the fields that every release has.
func (n *node) changesOfMaster(t *testing.T) (changes []string) {
	t.Helper()
	var history api.History
	ok(t, n.ask(stepContext(t), &history, "history"))
	for _, change := range history.Changes {
		changes = append(changes, fmt.Sprintln(change.Term, change.Holder, change.At.Unix(), change.Reason))
	}
	return changes
}

// waitSameStatus waits until `relevo status` on each running host, whatever its release, shows a working master and
// so many ready standbys. It has to name the lost host; without one, it must show no problem.
func (c *cluster) waitSameStatus(master string, standbys int, lost string) {
	c.t.Helper()
	for _, n := range c.nodes {
		if !n.On() {
			continue
		}
		ok(c.t, hosts.Until(within(c.t, time.Minute), "a correct status on "+n.Name, func(ctx context.Context) error {
			var s api.Status
			if err := n.ask(ctx, &s, "status"); err != nil {
				return err
			}
			switch {
			case s.Master == nil || s.Master.Node != master || !s.Master.HasWorkingAPI():
				return fmt.Errorf("the master is %+v", s.Master)
			case len(s.Standbys) != standbys || slices.ContainsFunc(s.Standbys, func(b api.Standby) bool { return !b.Ready }):
				return fmt.Errorf("the standbys are %+v", s.Standbys)
			case lost == "" && (isDegraded(s) || !s.Failover.Possible),
				lost != "" && !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, lost) }):
				return fmt.Errorf("the problems are %+v", s.Problems)
			}
			return nil
		}))
	}
}
