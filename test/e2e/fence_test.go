//go:build e2e

package e2e

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestFence makes the master's agent fail in several ways while its host lives. The control plane
// has to be silent before another one starts if the lease is lost, and must not be disturbed otherwise.
// The audit checks that two are never heard at once.
func TestFence(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{ttl: longLease, extra: "max_failovers: 100\n", hosts: addKineChildren})
	n1, n2, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	c.waitSteady(time.Minute)

	c.run("a standby's unit is refused", func(t *testing.T) {
		for _, u := range hosts.Units {
			if _, err := n2.Run(within(t, 30*time.Second), "systemctl", "start", u); err == nil && !allHot() {
				t.Errorf("`systemctl start %s` succeeds on a standby", u)
			}
			// With a note that is no valid lease, ExecCondition= refuses it, and logs why.
			_, _ = n2.Script(within(t, 30*time.Second), "touch /run/relevo/lease; systemctl start "+u+" || true; rm /run/relevo/lease")
			if state, err := n2.UnitState(stepContext(t), u); err != nil || state == "active" {
				t.Errorf("%s on a standby is %s (%v), want it stopped", u, state, err)
			}
			// A promotion relies on this result to know that the unit may start later.
			result, err := n2.Run(stepContext(t), "systemctl", "show", "--property=Result", "--value", u)
			if err != nil || strings.TrimSpace(result) != "success" {
				t.Errorf("the result of %s is %q (%v), want success", u, result, err)
			}
			out, err := n2.Journal(stepContext(t), u)
			ok(t, err)
			if !strings.Contains(out, "does not hold the master lease") {
				t.Errorf("the journal of %s does not say why:\n%s", u, out)
			}
		}
	})

	c.run("the agent's loop hangs", func(t *testing.T) {
		c.waitSteady(time.Minute)
		c.hangAgent(t, n1)
		s := c.waitMaster(time.Minute, "", 0)
		t.Logf("%s is the master in term %d", s.Master.Node, s.Master.Term)
		out, err := n1.Journal(stepContext(t), "relevo.service")
		ok(t, err)
		if !strings.Contains(out, "Watchdog timeout") {
			t.Error("the journal has no watchdog timeout, so something else ended the agent")
		}
		c.waitReady(time.Minute, "n1", 1)
	})

	c.run("systemd executes itself anew", func(t *testing.T) {
		before := c.controlPlaneState(n1)
		_, err := n1.Run(stepContext(t), "systemctl", "daemon-reexec")
		ok(t, err)
		c.waitReady(time.Minute, "n1", 1)
		c.checkUndisturbed(t, n1, before)
	})

	c.run("the master's link is away for a moment", c.borrowAndReturn)

	c.run("the switch reboots", func(t *testing.T) {
		before := c.controlPlaneState(n1)
		w := c.startPatientWriter()
		w.waitFor(t, 10, time.Minute)
		for _, n := range c.nodes {
			ok(t, n.LinkDown(stepContext(t)))
		}
		n1.waitPrints(t, "journalctl -u relevo | grep 'is silent, and waits'", "silent")
		for _, n := range c.nodes {
			ok(t, n.LinkUp(stepContext(t)))
		}
		w.waitFor(t, 10, time.Minute)
		w.end()
		c.waitReady(time.Minute, "n1", 1)
		c.checkUndisturbed(t, n1, before)
	})

	c.run("the cable is pulled", func(t *testing.T) {
		before := c.controlPlaneState(n1)
		ok(t, n1.LinkDown(stepContext(t)))
		pulled := c.audit.Since()
		// n1 has no network, so ask n4 for the new master, and n1 on the host itself.
		s := c.waitMasterSeenBy(2*time.Minute, n4, 2)
		c.checkUndisturbed(t, n1, before) // it waits in silence, which the audit checks
		out, err := n1.Run(within(t, 10*time.Second), "relevo", "status")
		t.Logf("n1 without a network says (%v):\n%s", err, out)
		if !strings.Contains(out, "quorum") {
			t.Error("n1 does not say that it has no quorum")
		}
		ok(t, n1.LinkUp(stepContext(t)))
		for _, u := range hosts.Units {
			ok(t, c.waitDown(n1, u))
		}
		c.waitReady(2*time.Minute, s, 2)
		c.checkNoChildren(t, s)
		t.Logf("the cable was pulled at %.3f s\n%s", pulled.Seconds(), c.audit)
	})

	c.runSlow("the cable is pulled, and the units ignore SIGTERM", func(t *testing.T) {
		c.waitSteady(time.Minute)
		s, err := n4.status(stepContext(t))
		ok(t, err)
		m := c.node(s.Master.Node)
		for _, u := range hosts.Units {
			ok(t, m.WriteFile(stepContext(t), "/etc/systemd/system/"+u+".d/90-deaf.conf", []byte("[Service]\nKillSignal=SIGCONT\nTimeoutStopSec=300s\n"), 0o644))
		}
		_, err = m.Run(stepContext(t), "systemctl", "daemon-reload")
		ok(t, err)
		ok(t, m.LinkDown(stepContext(t)))
		next := c.waitMasterSeenBy(2*time.Minute, n4, s.Term+1)
		ok(t, m.LinkUp(stepContext(t)))
		for _, u := range hosts.Units {
			ok(t, c.waitDown(m, u))
		}
		_, err = m.Script(stepContext(t), "rm /etc/systemd/system/*.d/90-deaf.conf; systemctl daemon-reload")
		ok(t, err)
		c.waitReady(2*time.Minute, next, s.Term+1)
		c.checkNoChildren(t, next)
	})

	c.runSlow("the agent has no file descriptors left", func(t *testing.T) {
		c.waitSteady(time.Minute)
		s, err := n4.status(stepContext(t))
		ok(t, err)
		m := c.node(s.Master.Node)
		// The agent can open no connection and no file. Whether it keeps the lease does not matter:
		// the audit checks that one host at most runs the control plane.
		pid, err := m.Run(stepContext(t), "systemctl", "show", "--property=MainPID", "--value", "relevo.service")
		ok(t, err)
		_, err = m.Run(stepContext(t), "prlimit", "--pid="+strings.TrimSpace(pid), "--nofile=8:8")
		ok(t, err)
		_, err = m.Run(stepContext(t), "sleep", "15")
		ok(t, err)
		_, err = m.Run(stepContext(t), "systemctl", "kill", "--kill-whom=main", "--signal=KILL", "relevo.service")
		ok(t, err)
		c.waitReady(2*time.Minute, "", 0)
	})

	c.runSlow("the agent is stopped in an orderly way", func(t *testing.T) {
		s, err := n4.status(stepContext(t))
		ok(t, err)
		m := c.node(s.Master.Node)
		w := c.startWriter(n4, "stop")
		w.waitFor(t, 50, time.Minute)
		begin := time.Now()
		_, err = m.Run(stepContext(t), "systemctl", "stop", "relevo.service")
		ok(t, err)
		t.Logf("systemctl stop relevo took %.1f s", time.Since(begin).Seconds())
		for _, u := range hosts.Units {
			if state, err := m.UnitState(stepContext(t), u); err != nil || state == "active" {
				t.Errorf("after systemctl stop relevo, %s is %s (%v), want it stopped", u, state, err)
			}
		}
		c.waitMasterSeenBy(time.Minute, n4, s.Term+1)
		w.waitFor(t, 50, time.Minute)
		w.end()
		if missing := c.check(w, n4); len(missing) > 0 {
			t.Errorf("an orderly stop lost %d acknowledged writes: %v", len(missing), missing)
		}
		_, err = m.Run(stepContext(t), "systemctl", "start", "relevo.service")
		ok(t, err)
		c.waitReady(time.Minute, "", s.Term+1)
		c.checkNoChildren(t, c.currentMaster().Name)
	})
}

// addKineChildren makes kine leave a child behind when it is stopped, which ignores SIGTERM. The
// child is named kine as well, so the audit counts it as the control plane.
func addKineChildren(c *cluster) {
	for _, n := range c.nodes[:3] {
		_, err := n.Script(stepContext(c.t), "mkdir -p /usr/local/lib/child && ln -s /bin/sleep /usr/local/lib/child/kine")
		ok(c.t, err)
		ok(c.t, n.WriteFile(stepContext(c.t), "/etc/systemd/system/kine.service.d/10-child.conf", []byte(hosts.KineWithChild), 0o644))
	}
}

// checkNoChildren checks that only the master has such a child.
func (c *cluster) checkNoChildren(t *testing.T, master string) {
	t.Helper()
	for _, n := range c.nodes[:3] {
		out, err := n.Script(stepContext(t), "pgrep -af '^/usr/local/lib/child/kine' || true")
		ok(t, err)
		if is := strings.TrimSpace(out) != ""; is != (n.Name == master) {
			t.Errorf("%s has children of kine: %q, want %v: the master is %s", n.Name, out, n.Name == master, master)
		}
	}
}

// waitDown waits until a unit is stopped. systemd calls it failed if it was killed.
func (c *cluster) waitDown(n *node, unit string) error {
	return hosts.Until(within(c.t, time.Minute), unit+" on "+n.Name+" to be down", func(ctx context.Context) error {
		state, err := n.UnitState(ctx, unit)
		if err == nil && state != "inactive" && state != "failed" {
			err = errors.New("it is " + state)
		}
		return err
	})
}

// controlPlaneState returns the PIDs, restarts and states of the control plane's units. They change
// if it is disturbed.
func (c *cluster) controlPlaneState(n *node) string {
	c.t.Helper()
	out, err := n.Run(stepContext(c.t), "systemctl", "show", "--property=MainPID,NRestarts,ActiveState", "kube-apiserver.service", "kine.service", hosts.K3sUnit)
	ok(c.t, err)
	return out
}

func (c *cluster) checkUndisturbed(t *testing.T, n *node, before string) {
	t.Helper()
	if now := c.controlPlaneState(n); now != before {
		t.Errorf("the control plane was disturbed:\n%s\nbefore:\n%s", now, before)
	}
}

func (c *cluster) restarts(n *node) string {
	c.t.Helper()
	out, err := n.Run(stepContext(c.t), "systemctl", "show", "--property=NRestarts", "--value", "relevo.service")
	ok(c.t, err)
	return strings.TrimSpace(out)
}

func (c *cluster) waitRestarted(n *node, before string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, time.Minute), "systemd to restart relevo on "+n.Name, func(context.Context) error {
		if c.restarts(n) == before {
			return errors.New("not yet")
		}
		return nil
	}))
	ok(c.t, n.WaitUnit(stepContext(c.t), "relevo.service", "active"))
}
