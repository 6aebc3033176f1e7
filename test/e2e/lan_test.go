//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const (
	// steadyLimit is the outage that fails an audit. A busy machine may cause a shorter one.
	steadyLimit = 5 * time.Second
	// handoverLimit is that for a change of the master. The virtual IP has no host meanwhile, and a kubelet that starts
	// again may report its pods as not ready at first.
	handoverLimit = 45 * time.Second
)

// TestLAN checks what a household sees of its ingress and its DNS server while relevo cannot do its work, or reboots a host.
func TestLAN(t *testing.T) {
	t.Parallel()
	l := newLANLab(t, hosts.Options{})
	l.part("control", l.hideVIP)
	l.part("names", l.announceNames)
	// This comes before any kubelet restarts: without the API a pod that is not ready for a moment would stay so.
	l.part("the other agents are stopped", l.stopOtherAgents)
	l.part("the agent is stopped", l.stopAgent)
	l.part("the cable is out", l.unplugMaster)
	if name := "a partition"; !leavesOut(t, name) {
		l.part(name, l.partitionMaster)
	}
	l.part("Traefik is spread, and the site's host reboots", l.rebootSiteHost)
	l.part("an application is served by HTTPS", l.installWithHTTPS)
}

// TestLANFaults has the variants of TestLAN that take longer.
func TestLANFaults(t *testing.T) {
	t.Parallel()
	l := newLANLab(t, hosts.Options{})
	l.part("the other hosts are off", l.powerOthersOff)
	l.part("the agent cannot start again", l.breakAgent)
	l.part("the host boots without the agent", l.bootWithoutAgent)
}

// hideVIP is the audit's negative control. Only a client that clears its ARP entry notices this fault.
// The rule is on the client, since the master's corrections of its neighbours pass its own firewall.
func (l *lanLab) hideVIP(t *testing.T, _ *node) {
	nft := func(rules string) { ok(t, l.lab.Do(exec.CommandContext(stepContext(t), "nft", rules).Run)) }
	nft("table arp control { chain c { type filter hook input priority 0; arp saddr ip " + hosts.VIP + " drop; }; }")
	ok(t, l.lan.WaitSilence(stepContext(t), hosts.VIP, steadyLimit))
	nft("delete table arp control")
	l.waitAnswers()
	if l.takeOutages().Audit(steadyLimit) == nil {
		t.Error("the audit has missed the outage")
	}
}

// masterWithPods makes the host of the pods the master.
func (l *lanLab) masterWithPods(t *testing.T, master *node) *node {
	n1 := l.nodes[0]
	if master != n1 {
		n1.switchOver(t, n1.Name)
		l.waitReady(3*time.Minute, n1.Name, 0)
		l.waitHealed()
		l.waitNodesRenew(l.nodes, time.Now())
		l.auditLAN(handoverLimit)
	}
	l.waitSteady(2 * time.Minute)
	return n1
}

// waitPlainNode waits until a former master works as a Node of its successor.
func (l *lanLab) waitPlainNode(old *node) {
	l.t.Helper()
	l.waitSuccessor(old)
	l.waitNodesRenew([]*node{old}, time.Now())
}

func (l *lanLab) stopAgent(t *testing.T, master *node) {
	const processes = "pgrep -x 'traefik|coredns'"
	master = l.masterWithPods(t, master)
	before := master.must(t, processes)
	master.must(t, "systemctl stop relevo")
	l.waitPlainNode(master)
	l.waitPodsReady()
	l.auditLAN(handoverLimit)
	if now := master.must(t, processes); now != before {
		t.Errorf("Traefik and the DNS server are the processes %q, and were %q", now, before)
	}
	master.must(t, "systemctl start relevo")
}

func (l *lanLab) breakAgent(t *testing.T, master *node) {
	const dropIn = "/run/systemd/system/relevo.service.d/90-broken.conf"
	master = l.masterWithPods(t, master)
	ok(t, master.WriteFile(t.Context(), dropIn, []byte("[Service]\nExecStart=\nExecStart=/bin/false\n"), 0o644))
	master.must(t, "systemctl daemon-reload; systemctl kill --kill-whom=main --signal=KILL relevo")
	l.waitPlainNode(master)
	l.auditLAN(handoverLimit)
	master.must(t, "rm "+dropIn+"; systemctl daemon-reload; systemctl restart relevo")
}

func (l *lanLab) bootWithoutAgent(t *testing.T, master *node) {
	master = l.masterWithPods(t, master)
	master.must(t, "systemctl disable --quiet relevo")
	ok(t, master.Shutdown(within(t, 3*time.Minute)))
	ok(t, master.PowerOn(stepContext(t)))
	l.waitPlainNode(master)
	l.waitAnswers()
	master.must(t, "if systemctl is-active relevo; then exit 1; fi; systemctl enable --quiet --now relevo")
}

func (l *lanLab) others(n *node) []*node {
	return slices.DeleteFunc(slices.Clone(l.nodes), func(other *node) bool { return other == n })
}

// checkOnlyAPISilent waits until the API takes no connection, and checks that the services go on without it.
func (l *lanLab) checkOnlyAPISilent(t *testing.T, master *node, excused ...string) {
	t.Helper()
	silent := func(context.Context) error {
		for _, address := range []string{hosts.VIP, master.IP.String()} {
			if conn, err := l.lab.DialContext(within(t, time.Second), "tcp", fmt.Sprintf("%s:%d", address, hosts.APIPort)); err == nil {
				conn.Close()
				return errors.New("the API takes connections at " + address)
			}
		}
		return nil
	}
	ok(t, hosts.Until(within(t, time.Minute), "the API to fall silent", silent))
	l.sleep(t, steadyLimit) // so that an outage can reach the limit
	ok(t, silent(t.Context()))
	l.auditLAN(steadyLimit, excused...)
}

func (l *lanLab) stopOtherAgents(t *testing.T, master *node) {
	for _, n := range l.others(master) {
		n.must(t, "systemctl stop relevo")
	}
	l.checkOnlyAPISilent(t, master)
	l.laptop(t).waitResolves(t, "wiki", hosts.VIP)

	t.Log("an agent that hangs could not give the address up, so it must lose it")
	master.must(t, hangScript)
	ok(t, l.lan.WaitSilence(stepContext(t), hosts.VIP, time.Second))
	l.auditLAN(steadyLimit, hosts.VIP)
	master.must(t, unhangScript)
	for _, n := range l.others(master) {
		n.must(t, "systemctl start --no-block relevo")
	}
}

func (l *lanLab) powerOthersOff(t *testing.T, master *node) {
	master = l.masterWithPods(t, master)
	others := l.hostsOf(l.others(master)...)
	off := []string{others[0].IP.String(), others[1].IP.String()}
	ok(t, l.lab.PowerCut(stepContext(t), others...))
	l.checkOnlyAPISilent(t, master, off...)

	t.Log("the control plane is stopped")
	master.waitPrints(t, "systemctl show -P MainPID "+hosts.K3sUnit+" | grep -x 0", "0")
	l.checkOnlyAPISilent(t, master, off...)

	t.Log("the DNS server logs more than its pipes hold; only a real k3s has taken containerd with it")
	master.must(t, "for pid in $(pgrep -x coredns); do yes 'a query' | timeout 40 head -c 1000000 >/proc/$pid/fd/1; done")

	t.Log("the agent restarts")
	const agentPID = "systemctl show -P MainPID relevo"
	before := master.must(t, agentPID)
	master.must(t, "systemctl restart --no-block relevo")
	master.waitPrints(t, agentPID+" | grep -qvxE '0|"+before+"' && echo new", "new")
	master.waitPrints(t, "relevo status -o json || true", `"retained"`)
	l.auditLAN(handoverLimit, off...)
	l.checkOnlyAPISilent(t, master, off...)
	ok(t, l.lab.Boot(within(t, 2*time.Minute), others...))
}

func (l *lanLab) unplugMaster(t *testing.T, master *node) {
	ok(t, master.LinkDown(t.Context()))
	l.returnReplaced(t, master, master.LinkUp)
}

// partitionMaster leaves the master its carrier, so it goes on answering at the virtual IP.
func (l *lanLab) partitionMaster(t *testing.T, master *node) {
	ok(t, l.lab.Partition(t.Context(), l.hostsOf(master), l.hostsOf(l.others(master)...)))
	l.returnReplaced(t, master, l.lab.Heal)
}

// returnReplaced reconnects a master when it has a successor. The observer fails the test if both then answer at the
// virtual IP for more than a moment.
func (l *lanLab) returnReplaced(t *testing.T, master *node, reconnect func(context.Context) error) {
	l.waitSuccessor(master)
	kept := master.ownsVirtualIP()
	ok(t, reconnect(t.Context()))
	returned := time.Now()
	ok(t, hosts.Until(within(t, time.Minute), master.Name+" to give the virtual IP up", func(context.Context) error {
		if master.ownsVirtualIP() {
			return errors.New("it has the address")
		}
		return nil
	}))
	t.Logf("%s returned with the virtual IP: %v, and was without it after %.2f s", master.Name, kept, time.Since(returned).Seconds())
}
