//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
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

// TestUpgrade upgrades a cluster from an earlier release host by host, under writes, and moves the
// mastership meanwhile. Old standbys have to follow a new master and the other way round, and each
// version has to take over with data that the other stored.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	for earlier, commit := range hosts.Releases {
		if slow || earlier == hosts.LatestRelease {
			t.Run(commit, func(t *testing.T) { upgradeTest(t, earlier) })
		}
	}
}

func upgradeTest(t *testing.T, earlier string) {
	old, now := releasedDeb(t, earlier), debFile(t, version)
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true})}
	confirms := earlier >= "0.0.3"
	c.setUp(options{ttl: longLease, noKey: !confirms}, old)
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	upgrade := func(n *node) {
		t.Helper()
		ok(t, c.installDeb(stepContext(t), n, now))
		ok(t, n.WaitUnit(stepContext(t), "relevo.service", "active"))
	}
	switchover := func(to *node, term uint64) {
		t.Helper()
		// The arbiter hears that a standby is ready a moment after the status does.
		n4.waitSwitchoverPossible(t, to.Name)
		_, err := n4.Run(within(t, 2*time.Minute), "relevo", "switchover", "--to", to.Name)
		ok(t, err)
		c.waitReady(2*time.Minute, to.Name, term)
	}
	w := c.startWriter(n4, "up")
	w.waitFor(t, 100, time.Minute)

	upgrade(n3)
	if !confirms {
		n3.setSynchronous(t, false)
	}
	c.waitStandby(2*time.Minute, n3.Name)
	c.waitSameStatus(n1.Name, 2, "")
	switchover(n3, 2) // a new agent takes over an old master's data
	c.waitStandby(2*time.Minute, n1.Name)
	c.waitStandby(2*time.Minute, n2.Name)
	c.waitSameStatus(n3.Name, 2, "")
	if confirms {
		c.waitProtected(2)
	} else { // beside older agents the setting changes nothing, and status says so
		n3.setSynchronous(t, true)
		n3.waitPrints(t, "relevo status", "has an older relevo")
	}
	w.waitFor(t, 100, time.Minute)
	w.end()
	if missing := c.check(w, n4); len(missing) > 0 {
		t.Errorf("a planned change lost %v", missing)
	}

	upgrade(n4) // so that both releases see the failover
	c.waitReady(2*time.Minute, n3.Name, 2)
	w = c.startWriter(n4, "cut")
	w.waitFor(t, 100, time.Minute)
	cut := c.powerOff(n3)
	s := c.waitMaster(2*time.Minute, "", 3) // an old agent takes over a new master's data
	w.waitFor(t, 50, time.Minute)
	w.end()
	missing := c.check(w, n4)
	checkLoss(t, missing, cut)
	if confirms && len(missing) > 0 {
		t.Errorf("the failover lost the confirmed writes %v", missing)
	}
	c.waitSameStatus(s.Master.Node, 1, n3.Name)
	ok(t, n3.Boot(stepContext(t)))
	c.waitStandby(2*time.Minute, n3.Name)
	c.waitSameStatus(s.Master.Node, 2, "")

	// A peering begins beside old agents, of which one is the master. They get it when they are upgraded.
	school := c.addNodes("s1")[0]
	ok(t, c.foundDomain(within(t, 2*time.Minute), now, "school", "", school))
	school.waitPrints(t, "relevo status", "arbiter s1") // foundDomain does not wait for a lone agent
	school.offerPage(t, "Timetable", true)
	n3.offerPage(t, "Photos", true)
	n4.peerWith(t, school) // it or n3 votes
	school.waitPrints(t, "relevo services", "photos.home.internal")
	n1.waitPrints(t, "relevo services", "Photos")
	n4.waitPrints(t, "relevo services", "timetable.school.internal")
	for _, n := range []*node{n1, n2} {
		upgrade(n)
		c.waitReady(2*time.Minute, s.Master.Node, 3)
		n.waitPrints(t, "relevo services", "timetable.school.internal")
	}
	for _, n := range c.nodes[:3] {
		if n.Name != s.Master.Node {
			c.waitStandby(2*time.Minute, n.Name)
		}
	}
	c.waitProtected(2)
	c.waitNoProblems()

	// A host goes back to the earlier release. Its raft reads a log with confirmers.
	back := n1
	if s.Master.Node == n1.Name {
		back = n2
	}
	back.must(t, "sed -i '/^  replica: {synchronous/d' /etc/relevo/relevo.yaml")
	ok(t, back.CopyIn(stepContext(t), old, "/root/old.deb", 0o644))
	_, err := back.Run(within(t, 2*time.Minute), "dpkg", "-i", "/root/old.deb")
	ok(t, err)
	n4.waitPrints(t, "relevo members -o json", earlier)
	c.waitStandby(2*time.Minute, back.Name)
	c.waitReady(2*time.Minute, s.Master.Node, 3)
	var h api.History
	if err := n4.ask(stepContext(t), &h, "history"); err != nil || len(h.Changes) < 3 {
		t.Errorf("the history has %d changes, want the 3 from before the upgrade: %+v, %v", len(h.Changes), h, err)
	}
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
			for _, p := range s.Problems {
				if p.Code == api.CodeWritesLost { // the failover was asynchronous
					c.node(p.Values.Node).must(c.t, "relevo acknowledge")
				}
			}
			switch {
			case s.Master == nil || s.Master.Node != master || s.Master.API != "ok":
				return fmt.Errorf("the master is %+v", s.Master)
			case len(s.Standbys) != standbys || slices.ContainsFunc(s.Standbys, func(b api.Standby) bool { return !b.Ready }):
				return fmt.Errorf("the standbys are %+v", s.Standbys)
			case lost == "" && (s.Degraded() || !s.Failover.Possible),
				lost != "" && !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, lost) }):
				return fmt.Errorf("the problems are %+v", s.Problems)
			}
			return nil
		}))
	}
}
