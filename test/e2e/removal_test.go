//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/test/hosts"
)

// apt removes or purges the package, and returns all that was said. env has variables for it.
func (n *node) apt(t *testing.T, verb string, env ...string) (string, error) {
	t.Helper()
	out, err := n.Script(within(t, 3*time.Minute), fmt.Sprintf("env %s apt-get %s -y -q relevo 2>&1 || echo apt has failed", strings.Join(env, " "), verb))
	ok(t, err)
	t.Logf("%s$ apt-get %s relevo\n%s", n.Name, verb, out)
	if strings.Contains(out, "apt has failed") {
		return out, fmt.Errorf("%s: apt-get %s: %s", n.Name, verb, out)
	}
	return out, nil
}

func (n *node) mustApt(t *testing.T, verb string, env ...string) string {
	t.Helper()
	out, err := n.apt(t, verb, env...)
	ok(t, err)
	return out
}

// wantRefused checks that the package stays, and that the person is told what to type.
func (n *node) wantRefused(t *testing.T, advice string) {
	t.Helper()
	if out, err := n.apt(t, "purge"); err == nil || !strings.Contains(out, "not removed") || !strings.Contains(out, advice) {
		t.Fatalf("the removal from %s was not refused with %q (%v)", n.Name, advice, err)
	}
	n.must(t, "relevo version")
}

// checkNothingLeft checks that no unit, timer or process of relevo has outlived the purge.
func (n *node) checkNothingLeft(t *testing.T) {
	t.Helper()
	if left := n.must(t, `find /etc/systemd /run/systemd/system -name '*relevo*' ! -name '*.before-relevo'; pgrep -ax relevo || true; systemctl list-units --all --plain --no-legend 'relevo*'`); left != "" {
		t.Errorf("%s still has %s", n.Name, left)
	}
}

// shortenShutdown lasts until the next boot. The pods of the test hosts ignore SIGTERM, and systemd would wait 90 s for them.
func (n *node) shortenShutdown(t *testing.T) {
	t.Helper()
	n.must(t, `mkdir -p /run/systemd/system.conf.d; printf '[Manager]\nDefaultTimeoutStopSec=10s\n' >/run/systemd/system.conf.d/short.conf; systemctl daemon-reload`)
}

// reboot shuts hosts down in order, so that whatever acts at a shutdown does, and boots them.
func reboot(t *testing.T, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		n.shortenShutdown(t)
		ok(t, n.Shutdown(within(t, 3*time.Minute)))
		ok(t, n.Boot(within(t, 2*time.Minute)))
	}
}

// waitAnswer waits until the API is ready at the virtual IP. The certificate does not matter here, and k3s tells
// strangers only that they are.
func (c *cluster) waitAnswer(from *node) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, 2*time.Minute), "the API at the virtual IP", func(ctx context.Context) error {
		out, err := from.Run(ctx, "curl", "-sk", "--max-time", "3", fmt.Sprintf("https://%s:%d/readyz", hosts.VIP, hosts.APIPort))
		if err == nil && out != "ok" && !strings.Contains(out, "Unauthorized") {
			err = errors.New(out)
		}
		return err
	}))
}

// purgeLast purges the master, which has no standby any more. Its control plane must not notice, and has to be back
// at the virtual IP after a boot, with all that was written. processes tells which ones it consists of.
func (c *cluster) purgeLast(t *testing.T, m, client *node, processes func() string) {
	t.Helper()
	before := processes()
	w := c.startWriter(client, "removal")
	w.waitFor(t, 10, time.Minute)
	if out := m.mustApt(t, "purge"); !strings.Contains(out, host.AddressUnit) {
		t.Errorf("the purge does not name %s", host.AddressUnit)
	}
	w.waitFor(t, 10, time.Minute)
	w.end()
	if now := processes(); now != before || before == "" || w.errs > 0 {
		t.Errorf("the purge disturbed the control plane: %d writes failed, its processes were %q and are %q", w.errs, before, now)
	}
	m.checkNothingLeft(t)
	reboot(t, m)
	c.waitAnswer(client)
	if missing := c.check(w, client); len(missing) > 0 {
		t.Errorf("%d writes are gone after the boot", len(missing))
	}
}

// lastOf returns the master and the others among nodes, once the votes have settled.
func (c *cluster) lastOf(nodes ...*node) (master *node, others []*node) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, time.Minute), "a master", func(ctx context.Context) error {
		s, err := nodes[0].status(ctx)
		if err == nil && (s.Master == nil || !s.Master.HasWorkingAPI()) {
			err = fmt.Errorf("the master is %+v", s.Master)
		}
		if err == nil {
			master = c.node(s.Master.Node)
		}
		return err
	}))
	return master, slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return n == master })
}

// lastBoardsTest removes relevo from the two candidates with own units that packageTests has left.
func lastBoardsTest(t *testing.T, c *cluster) {
	m, others := c.lastOf(c.nodes[1:3]...)
	others[0].mustApt(t, "purge")
	c.purgeLast(t, m, c.nodes[3], func() string { return c.controlPlaneState(m) })
}

// kubeadmRemovalTest removes relevo from the standbys first, and from the master while a voter is left.
func kubeadmRemovalTest(t *testing.T, c *cluster) {
	m, standbys := c.lastOf(c.nodes[:3]...)
	for _, n := range standbys {
		n.mustApt(t, "purge")
		n.checkNothingLeft(t)
	}
	c.purgeLast(t, m, c.nodes[3], func() string { return podProcesses(t, m) })
	c.nodes[3].mustApt(t, "purge")
	if !slow {
		return
	}
	reboot(t, standbys...)
	for _, n := range standbys {
		// The kubelet may start before containerd, and then once more.
		ok(t, hosts.Until(within(t, time.Minute), "the kubelet of "+n.Name, func(ctx context.Context) error {
			_, err := n.Run(ctx, "pgrep", "-x", "kubelet")
			return err
		}))
		if left := podProcesses(t, n) + n.must(t, "ls /etc/kubernetes/manifests"); left != "" {
			t.Errorf("%s is no plain worker after a boot: %s", n.Name, left)
		}
	}
	c.initAgain(t, m, func() string { return podProcesses(t, m) })
}

// initAgain installs relevo on a master that runs by itself. It has to take the control plane and the virtual IP
// back without a stop.
func (c *cluster) initAgain(t *testing.T, m *node, processes func() string) {
	t.Helper()
	before := processes()
	ok(t, c.installDeb(within(t, 2*time.Minute), m, debFile(t, version)))
	t.Log(m.must(t, "relevo init --yes --another"))
	c.waitMasterSeenBy(2*time.Minute, m, 1)
	s, err := m.status(stepContext(t))
	ok(t, err)
	if s.VIP == nil || !s.VIP.Held || !strings.HasPrefix(s.VIP.Address, hosts.VIP+"/") {
		t.Errorf("the virtual IP of the new cluster is %+v", s.VIP)
	}
	if left := m.must(t, "find /etc/systemd/system -name "+host.AddressUnit+"; systemctl list-units --plain --no-legend "+host.AddressUnit); left != "" {
		t.Errorf("the virtual IP would not move, because of %s", left)
	}
	if now := processes(); now != before {
		t.Errorf("the control plane was disturbed: its processes were %q and are %q", before, now)
	}
}

// k3sRemovalTest removes relevo from boards on which `init` and `join` have changed k3s's files. The master is first.
func k3sRemovalTest(t *testing.T, c *cluster) {
	first, rest := c.lastOf(c.nodes...)
	if out := first.mustApt(t, "purge"); !strings.Contains(out, "is the master, and its API works") {
		t.Error("the purge has not waited for the next master")
	}
	m, others := c.lastOf(rest...)
	others[0].mustApt(t, "purge")
	processes := func() string { return m.must(t, "systemctl show --property=MainPID "+hosts.K3sUnit) }
	c.purgeLast(t, m, first, processes)
	c.waitK3sServer(m)
	booted := time.Now()
	reboot(t, first, others[0])
	c.waitK3sAgent(first)
	c.waitK3sAgent(others[0])
	client := *c
	client.nodes = append(slices.Clone(c.nodes), first) // it asks from the fourth
	client.waitNodesRenew(c.nodes, booted)
	for _, n := range c.nodes {
		if left := n.must(t, "find /etc/systemd/system /etc/rancher -name 40-config.conf -o -name server.yaml -o -name server.yaml.d"); left != "" {
			t.Errorf("%s still has %s", n.Name, left)
		}
	}
	c.initAgain(t, m, processes)
}

// TestRemoval removes relevo where that would harm Kubernetes, and where no agent can be asked.
func TestRemoval(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{small: true})
	n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
	processes := func() string { return c.controlPlaneState(n1) }
	step := func(name string, f func(*testing.T)) {
		if !t.Failed() { // each needs the one before
			c.run(name, f)
		}
	}

	step("the standby is off", func(t *testing.T) {
		c.waitSteady(time.Minute)
		before := processes()
		ok(t, n2.PowerCut(stepContext(t)))
		ok(t, hosts.Until(within(t, time.Minute), "n2 to be missed", func(ctx context.Context) error {
			s, err := n3.status(ctx)
			if err == nil && (s.Quorum.Online != 2 || !s.Quorum.HaveQuorum) {
				err = fmt.Errorf("the quorum is %+v", s.Quorum)
			}
			return err
		}))
		n1.wantRefused(t, "sudo relevo remove n2")
		n3.wantRefused(t, "needs this host's vote")
		c.checkUndisturbed(t, n1, before)
		ok(t, n2.Boot(stepContext(t)))
		c.waitReady(2*time.Minute, "n1", 1)
	})

	step("the voter goes first", func(t *testing.T) {
		before := processes()
		n3.mustApt(t, "purge")
		n1.wantRefused(t, "remove the package from n2 first")
		c.checkUndisturbed(t, n1, before)
	})

	step("paused, and the agents are stopped", func(t *testing.T) {
		before := processes()
		n2.must(t, "relevo pause --why uninstall")
		n2.must(t, "systemctl stop relevo")
		n1.must(t, "systemctl stop relevo")
		n1.mustApt(t, "remove")
		n2.mustApt(t, "purge")
		c.checkUndisturbed(t, n1, before)
		reboot(t, n2, n1)
		c.waitAnswer(n3)
	})

	step("a DHCP client takes all addresses", func(t *testing.T) {
		own := fmt.Sprintf("%v/%d", n1.IP, hosts.Prefix)
		for _, script := range []string{"ip address flush dev eth0", "ip address del " + own + " dev eth0"} {
			n1.must(t, script+"; ip address add "+own+" dev eth0")
			ok(t, hosts.Until(within(t, time.Minute), "the virtual IP behind the host's own", func(ctx context.Context) error {
				out, err := n1.Run(ctx, "ip", "-brief", "-4", "address", "show", "dev", "eth0")
				if err == nil && !strings.Contains(out, own+" "+hosts.VIP+"/32") {
					err = errors.New(out)
				}
				return err
			}))
		}
		c.waitAnswer(n3)
	})

	step("installed again", func(t *testing.T) { c.initAgain(t, n1, processes) })

	step("a cluster of one", func(t *testing.T) {
		c.purgeLast(t, n1, n3, processes)
		c.initAgain(t, n1, processes)
	})

	step("its agent is stopped, and the control plane with it", func(t *testing.T) {
		n1.must(t, "systemctl stop relevo; cp /etc/relevo/relevo.yaml /root; echo 'max_log: 1s' >>/etc/relevo/relevo.yaml")
		n1.wantRefused(t, "max_log")
		n1.must(t, "cp /root/relevo.yaml /etc/relevo")
		n1.mustApt(t, "purge")
		n1.checkNothingLeft(t)
		c.waitAnswer(n3)
	})
}
