//go:build e2e

package e2e

import (
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestEtcd runs a cluster whose datastore is etcd through the changes of a master: the loss of its power, a
// switchover, and the death of its datastore.
func TestEtcd(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{etcd: true, grace: 10 * time.Second, extra: "max_failovers: 100\n"})
	n4 := c.nodes[3]
	c.run("failover", func(t *testing.T) { failoverTest(t, c) })

	c.run("the copy is equal, and a promotion is rehearsed", func(t *testing.T) {
		standby := c.nodes[0] // the old master
		out, err := n4.Run(within(t, 2*time.Minute), "relevo", "replica", "verify", standby.Name)
		t.Log(out)
		if err != nil || !strings.Contains(out, "equal") {
			t.Errorf("the copy was not found equal: %v", err)
		}
		out, err = n4.Run(within(t, 3*time.Minute), "relevo", "rehearse", standby.Name)
		t.Log(out)
		if err != nil || !strings.Contains(out, "control plane") {
			t.Errorf("no control plane was started in the rehearsal: %v", err)
		}
	})

	c.run("what was lost is listed", func(t *testing.T) {
		for _, args := range [][]string{{"relevo", "diff-lost"}, {"relevo", "diff-lost", "2"}} {
			out, err := c.node("n1").Run(stepContext(t), args...)
			t.Log(out)
			var exit *exec.ExitError
			if err != nil && !(errors.As(err, &exit) && exit.ExitCode() == 3) { // 3: something was lost
				t.Error(err)
			}
		}
	})

	c.run("switchover", func(t *testing.T) { switchoverTest(t, c, "/var/lib/etcd") })

	c.run("etcd is killed", func(t *testing.T) {
		c.waitReady(2*time.Minute, "n1", 3)
		ws := c.startWriters(n4, "kill")
		ws[0].waitFor(t, 300, time.Minute)
		c.signal(t, c.node("n1"), "kine.service", "KILL") // systemd starts it again
		ws[0].waitFor(t, 500, 2*time.Minute)
		if missing := ws.check(c, n4); len(missing) > 0 {
			t.Errorf("the death of etcd lost %d writes: %v", len(missing), missing)
		}
		c.waitReady(2*time.Minute, "", 0)
	})
	c.waitNoProblems()
	for _, n := range c.nodes {
		var findings []api.Finding
		ok(t, n.ask(stepContext(t), &findings, "doctor"))
		for _, f := range findings {
			if f.Result == "wrong" {
				t.Errorf("doctor on %s: %+v", n.Name, f)
			}
		}
	}
}

// TestEtcdAlone stops the agent of a master while no standby is there. Its own data, in an etcd that was
// stopped, is the only one with which the cluster can go on.
func TestEtcdAlone(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{etcd: true, small: true})
	n1, n3 := c.nodes[0], c.nodes[2]
	w := c.startWriter(n3, "alone")
	w.waitFor(t, 200, time.Minute)
	w.end()
	c.powerOff(c.nodes[1])
	_, err := n1.Run(stepContext(t), "systemctl", "stop", "relevo.service")
	ok(t, err)
	_, err = n1.Run(stepContext(t), "systemctl", "start", "--no-block", "relevo.service")
	ok(t, err)
	c.waitMaster(5*time.Minute, "n1", 0) // It first waits a minute for the standby, which may have newer data.
	if missing := c.check(w, n3); len(missing) > 0 {
		t.Errorf("%d acknowledged writes are lost: %v", len(missing), missing)
	}
}

// switchoverTest gives the mastership back to n1 under writes, after failoverTest. Nothing may be lost.
func switchoverTest(t *testing.T, c *cluster, etcdDir string) {
	n4 := c.nodes[3]
	c.waitSteady(2 * time.Minute)
	c.waitStandbyFresh("n1")
	ws := c.startWriters(n4, "switch")
	ws[0].waitFor(t, 300, time.Minute)
	before, err := n4.status(stepContext(t))
	ok(t, err)
	checkHeir := c.watchHeir(t, c.node(before.Master.Node), etcdDir+"/member/snap/db", "etcd.db")
	out, err := n4.Run(within(t, 2*time.Minute), "relevo", "switchover", "--to", "n1")
	ok(t, err)
	checkHeir()
	t.Log(out)
	c.waitMaster(time.Minute, "n1", 3)
	ws[0].waitFor(t, 50, time.Minute)
	if missing := ws.check(c, n4); len(missing) > 0 {
		t.Errorf("a switchover lost %d writes: %v", len(missing), missing)
	}
	if out, err = n4.Run(stepContext(t), "relevo", "history"); err != nil || !strings.Contains(out, "equal checksum") {
		t.Errorf("the history lacks the comparison of the data (%v):\n%s", err, out)
	}
	t.Log(out)
}
