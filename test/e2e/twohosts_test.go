//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// newPair sets up a cluster of two candidates, whose master is n1.
func newPair(t *testing.T, o options) *cluster {
	deb := debFile(t, version)
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true})}
	hs, err := c.lab.AddHosts(t.Context(), "n1", "n2")
	ok(t, err)
	for _, h := range hs {
		c.nodes = append(c.nodes, &node{h})
	}
	ok(t, c.lab.Boot(within(t, 2*time.Minute)))
	ctx := within(t, 20*time.Minute)
	c.kube, err = c.lab.InstallKube(ctx, hs...)
	ok(t, err)
	ok(t, hs[0].WaitUnit(stepContext(t), hosts.Units[1], "active"))
	c.startAudit(hosts.Units...)
	ok(t, c.install(ctx, o, deb))
	for _, n := range c.nodes {
		_, err := n.Run(ctx, "systemctl", "start", "--no-block", "relevo.service")
		ok(t, err)
	}
	c.waitMaster(2*time.Minute, "n1", 1)
	return c
}

// kubernetesOnly is a firewall that allows nothing but the ports of Kubernetes.
const kubernetesOnly = `table inet filter {
	chain input {
		type filter hook input priority 0; policy drop;
		iif lo accept
		ct state established,related ct direction reply accept
		tcp dport { 6443, 10250 } accept
	}
}
`

// TestTwoHosts: the only vote follows the master, which then does without the other host. A firewall between them is
// named, and the advice heals the cluster.
func TestTwoHosts(t *testing.T) {
	t.Parallel()
	c := newPair(t, options{extra: "accept_manual_failover: true\n"})
	n1, n2 := c.nodes[0], c.nodes[1]
	healthy := func(master *node, term uint64) {
		t.Helper()
		ok(t, hosts.Until(within(t, 3*time.Minute), master.Name+" to be the master and the only voter", func(ctx context.Context) error {
			s, err := master.status(ctx)
			if err == nil && (!s.Failover.Manual || s.Master == nil || !s.Master.HasWorkingAPI() || s.Term != term || s.Quorum.Leader != master.Name || s.Quorum.Voters != 1) {
				err = fmt.Errorf("the master is %+v, the quorum %+v, the problems %+v", s.Master, s.Quorum, s.Problems)
			}
			return err
		}))
	}
	const apiProcess = "systemctl show -p MainPID,InvocationID kube-apiserver"
	servesAlone := func(master *node, prefix, process string) {
		t.Helper()
		w := c.startWriterWith(prefix, 100*time.Millisecond, c.configMapCreator(hosts.VIP, master))
		w.waitFor(t, 150, 2*time.Minute) // longer than two leases
		w.end()
		if now := master.must(t, apiProcess); now != process {
			t.Errorf("the API server of %s was %q, and is %q", master.Name, process, now)
		}
	}

	healthy(n1, 1)
	c.checkResident()
	n1.must(t, "relevo switchover n2")
	process := n2.must(t, apiProcess)
	healthy(n2, 2)
	c.powerOff(n1)
	servesAlone(n2, "switchover", process)
	ok(t, n1.Boot(within(t, 2*time.Minute)))

	healthy(n2, 2)
	ok(t, n2.Shutdown(within(t, 2*time.Minute)))
	c.waitMasterSeenBy(2*time.Minute, n1, 3)
	servesAlone(n1, "shutdown", n1.must(t, apiProcess))
	ok(t, n2.Boot(within(t, 2*time.Minute)))
	healthy(n1, 3)

	c.run("the master is lost", c.borrowForGood)
	healthy(n1, 3)

	setFirewall := func(rules string) {
		for _, n := range c.nodes {
			ok(t, n.WriteFile(stepContext(t), "/etc/nftables.conf", []byte("table inet filter\ndelete table inet filter\n"+rules), 0o644))
			n.must(t, "systemctl reload-or-restart nftables")
		}
	}
	setFirewall(kubernetesOnly)
	for _, want := range []string{"is on, but a firewall blocks", "tcp 7947, tcp 7946 and udp 7946", "this host has nftables"} {
		for _, n := range c.nodes {
			n.waitPrints(t, "relevo status -o json || true", want)
			n.waitPrints(t, "relevo doctor -o json || true", want)
		}
	}
	// Gossip then knows of no other host. The start has to end all the same.
	n2.must(t, "systemctl restart relevo")
	n2.waitPrints(t, "relevo status -o json || true", "n1 is on, but a firewall blocks")
	t.Log(n2.must(t, "relevo status || true; relevo doctor || true"))
	setFirewall(strings.Replace(kubernetesOnly, "iif lo accept", "iif lo accept; tcp dport { 7947, 7946 } accept; udp dport 7946 accept", 1))
	healthy(n1, 3)
}
