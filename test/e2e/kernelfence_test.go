//go:build e2e

package e2e

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/test/hosts"
)

const leaseWatch = "relevo-lease-watch.service"

// TestKernelFence runs kernelFenceTest with the kinds of control plane that TestOutages lacks.
func TestKernelFence(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]options{"k3s": {k3s: k3sVersion}, "kubeadm": {kubeadm: true}} {
		t.Run(name, func(t *testing.T) { kernelFenceTest(t, newCluster(t, o)) })
	}
}

// setFrozen freezes or thaws the processes of a unit, without systemd's knowledge.
func (n *node) setFrozen(t *testing.T, unit, frozen string) {
	t.Helper()
	n.must(t, "cd /sys/fs/cgroup; [ ! -d unified ] || cd unified; echo "+frozen+" >./$(systemctl show --value -p ControlGroup "+unit+")/cgroup.freeze")
}

// kernelFenceTest shows the first two layers of fencing, each alone. Replication is asynchronous, so no gate helps.
// The master's agent can neither run nor exit, and at first its lease watch cannot run either.
func kernelFenceTest(t *testing.T, c *cluster) {
	c.waitSteady(2 * time.Minute)
	m, other := c.currentMaster(), c.nodes[len(c.nodes)-1]
	before, err := other.status(stepContext(t))
	ok(t, err)
	answers := func(from *node, timeout time.Duration) bool {
		_, err := c.clientAt(m.IP.String(), from, timeout).List(t.Context(), metav1.ListOptions{Limit: 1})
		return err == nil
	}
	mac := strings.ToUpper(strings.Fields(m.must(t, "ip -brief link show eth0"))[2])
	answersARP := func() bool {
		return strings.Contains(other.must(t, "arping -b -c 2 -I eth0 "+hosts.VIP+" || true"), mac)
	}
	m.waitPrints(t, "relevo doctor || true", "the kernel can silence")
	m.setSynchronous(t, false)
	m.waitOpen(t)
	const dropIn = "/run/systemd/system/relevo.service.d/90-undying.conf"
	ok(t, m.WriteFile(stepContext(t), dropIn, []byte("[Service]\nTimeoutAbortSec=infinity\n"), 0o644))
	m.must(t, "systemctl daemon-reload")
	if api, arp := answers(other, time.Minute), answersARP(); !api || !arp {
		t.Fatalf("within its lease the master (%s) answers for the API: %v, for the virtual IP: %v", mac, api, arp)
	}
	t.Logf("the lease watch:\n%s", m.must(t, "grep -E '^(Rss|Anonymous):' /proc/$(systemctl show --value -p MainPID "+leaseWatch+")/smaps_rollup"))
	if _, err := c.audit.Stop(); err != nil { // from here on two control planes run
		t.Error(err)
	}

	units := strings.Fields(m.must(t, "sed -n s/^units=//p /run/relevo/lease"))
	m.setFrozen(t, leaseWatch, "1")
	m.setFrozen(t, "relevo.service", "1")
	next := c.waitMasterSeenBy(3*time.Minute, other, before.Term+1)
	m.must(t, "ip -o address | grep -F "+hosts.VIP+"/")
	if outside, inside, arp := answers(other, time.Second), answers(m, time.Second), answersARP(); outside || inside || arp {
		t.Errorf("after its lease %s answers from outside: %v, on the host: %v, for the virtual IP: %v", m.Name, outside, inside, arp)
	}
	m.must(t, "nft flush chain inet relevo_lease output")
	if !answers(other, time.Minute) {
		t.Error("control: the API is silent without the kernel's rules, too")
	}

	m.setFrozen(t, leaseWatch, "0")
	for _, unit := range append(units, leaseWatch) {
		ok(t, c.waitDown(m, unit))
	}
	m.must(t, "! ip -o address | grep -F "+hosts.VIP+"/")
	m.waitPrints(t, "systemctl show -p SubState relevo", "stop-watchdog") // the agent still has not exited

	m.must(t, "rm "+dropIn+"; systemctl daemon-reload")
	m.setFrozen(t, "relevo.service", "0")
	c.waitStandby(3*time.Minute, m.Name)
	ok(t, m.WaitUnit(stepContext(t), "relevo.service", "active"))
	m.must(t, "! nft list table arp relevo_lease | grep drop")
	m.setSynchronous(t, true)
	c.waitReady(2*time.Minute, next, before.Term+1)
	c.acknowledge(t)
}

// TestFenceDoesNoHarm: the API outlives its lease in a pause without an agent, and with a full /run.
func TestFenceDoesNoHarm(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{ttl: longLease})
	c.waitSteady(2 * time.Minute)
	m := c.nodes[0]
	before := c.controlPlaneState(m)
	w := c.startPatientWriter()
	outlivesLease := func() {
		t.Helper()
		w.waitFor(t, int(2*longLease/(50*time.Millisecond)), 3*time.Minute) // the writer's pace makes that two leases
		c.checkUndisturbed(t, m, before)
	}

	m.must(t, "relevo pause")
	m.waitPrints(t, "relevo lease paused && echo yes", "yes")
	m.must(t, "systemctl stop relevo")
	outlivesLease()
	m.must(t, "systemctl start relevo")
	m.resume(t)
	m.waitPrints(t, "nft list table inet relevo_lease", "expires")

	m.must(t, "mount -o remount,size=64M /run; ! cat /dev/zero >/run/full")
	outlivesLease()
	m.must(t, "rm /run/full")

	m.waitPrints(t, "nft list table inet relevo_lease", "expires")
	c.goesOn(w, "all of that", 2)
	w.end()
}
