//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestKubeadm runs a cluster that `kubeadm init` made, with a real kubelet and containerd, through the changes
// of a master. Its settings are those of a hardened cluster. The audit checks that two control planes never run at once.
func TestKubeadm(t *testing.T) {
	t.Parallel()
	before := ""
	c := newCluster(t, options{ttl: longLease, kubeadm: true, etcdDir: ssd, hosts: harden, rehearse: true, grace: 10 * time.Second, extra: "max_failovers: 100\n", bare: func(n1 *node) { before = podProcesses(t, n1) }})
	n1, n4 := c.nodes[0], c.nodes[3]
	if now := podProcesses(t, n1); now != before || before == "" {
		t.Errorf("relevo did not leave the control plane alone that it found: its processes were %q and are %q", before, now)
	}
	checkHardened := useHardened(t, c)
	c.run("standbys rehearse at once", func(t *testing.T) { c.waitRehearsed("n2", "n3") })
	c.run("the agent is killed", func(t *testing.T) {
		c.signalAgent(t, n1, "KILL")
		c.waitReady(time.Minute, "n1", 1)
		if now := podProcesses(t, n1); now != before {
			t.Errorf("the control plane was disturbed: its processes were %q and are %q", before, now)
		}
	})
	// What kubeadm or a person changes on the master has to be there on the next one.
	_, err := n1.Script(stepContext(t), `cd /etc/kubernetes/manifests; sed 's/^    - --leader-elect=true/&\n    - --v=1/' kube-scheduler.yaml >/root/new; cp kube-scheduler.yaml kube-scheduler.yaml.bak; mv /root/new kube-scheduler.yaml`)
	ok(t, err)
	c.run("failover", func(t *testing.T) { failoverTest(t, c) })
	if out, err := c.currentMaster().Run(stepContext(t), "pgrep", "-af", "^kube-scheduler"); err != nil || !strings.Contains(out, "--v=1") {
		t.Errorf("the new master runs %q (%v), without the change of the old one", out, err)
	}

	checkHardened(t)

	c.runSlow("switchover", func(t *testing.T) { switchoverTest(t, c, ssd); checkHardened(t) })

	c.run("an administrator's kubeconfig", func(t *testing.T) { kubeconfigTest(t, c) })
	c.run("CoreDNS on one host", func(t *testing.T) { dnsTest(t, c) })

	c.run("a control plane is started on a standby", func(t *testing.T) {
		old := n1 // was the master before
		if c.currentMaster() == n1 {
			old = c.node("n2")
		}
		_, err := old.Script(stepContext(t), "cd /etc/kubernetes/manifests; for f in .*.yaml; do mv $f ${f#.}; done")
		ok(t, err)
		ok(t, hosts.Until(within(t, time.Minute), "the manifests to be hidden again", func(ctx context.Context) error {
			out, err := old.Script(ctx, "ls /etc/kubernetes/manifests; systemctl is-active --quiet kubelet")
			if err == nil && out != "" {
				err = fmt.Errorf("there are %s", out)
			}
			return err
		}))
		if left := podProcesses(t, old); left != "" {
			t.Errorf("it still runs: %s", left)
		}
	})

	c.runSlow("the agent's loop hangs", func(t *testing.T) {
		c.waitSteady(2 * time.Minute)
		c.hangAgent(t, n1)
		c.waitMaster(time.Minute, "", 0)
		c.waitReady(2*time.Minute, "", 0)
	})

	c.runSlow("the cable is pulled, and the manifests are read-only", func(t *testing.T) {
		c.waitSteady(2 * time.Minute)
		s, err := n4.status(stepContext(t))
		ok(t, err)
		m := c.node(s.Master.Node)
		_, err = m.Script(stepContext(t), "mount --bind -o ro /etc/kubernetes/manifests /etc/kubernetes/manifests")
		ok(t, err)
		ok(t, m.LinkDown(stepContext(t)))
		next := c.waitMasterSeenBy(2*time.Minute, n4, s.Term+1)
		ok(t, hosts.Until(within(t, 5*time.Minute), m.Name+" to end its wait", func(context.Context) error {
			if left := podProcesses(t, m); left != "" {
				return fmt.Errorf("it still runs %s", left)
			}
			return nil
		}))
		_, err = m.Script(stepContext(t), "umount -l /etc/kubernetes/manifests")
		ok(t, err)
		ok(t, m.LinkUp(stepContext(t)))
		c.waitReady(2*time.Minute, next, s.Term+1)
	})

	c.runSlow("the power of all fails", func(t *testing.T) {
		w := c.startWriter(n4, "dark")
		w.waitFor(t, 100, time.Minute)
		w.end()
		s, err := n4.status(stepContext(t))
		ok(t, err)
		ok(t, c.lab.PowerCut(stepContext(t)))
		ok(t, c.lab.Boot(within(t, 2*time.Minute)))
		c.waitReady(3*time.Minute, s.Master.Node, 0)
		checkLoss(t, c.check(w, n4), time.Now())
	})
	c.runSlow("the master boots with another address", func(t *testing.T) { newAddressTest(t, c) })
	c.checkNodes()
	for _, n := range c.nodes {
		var findings []api.Finding
		ok(t, n.ask(stepContext(t), &findings, "doctor"))
		for _, f := range findings {
			if f.Result == "wrong" {
				t.Errorf("doctor on %s: %+v", n.Name, f)
			}
		}
	}
	c.runSlow("removal", func(t *testing.T) { kubeadmRemovalTest(t, c) })
}

// podProcesses returns the processes of the control plane on a host, with their numbers. Those of a rehearsal do
// not count: a standby begins one whenever the master's settings have changed.
func podProcesses(t *testing.T, n *node) string {
	t.Helper()
	out, err := n.Script(stepContext(t), "for p in etcd kube-apiserver kube-scheduler; do pgrep -ax $p | cut -d' ' -f1,2; done | grep -v /var/lib/relevo/rehearsal || true")
	ok(t, err)
	return strings.Join(strings.Fields(out), " ")
}

// checkNodes waits until the kubelet of each candidate has reported to the API anew, whoever was the master.
func (c *cluster) checkNodes() {
	c.t.Helper()
	leases := c.dynamicClient(hosts.VIP, c.nodes[3], 0).Resource(schema.GroupVersionResource{Group: "coordination.k8s.io", Version: "v1", Resource: "leases"}).Namespace("kube-node-lease")
	renewed := func(ctx context.Context, node string) (string, error) {
		l, err := leases.Get(ctx, node, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		at, _, err := unstructured.NestedString(l.Object, "spec", "renewTime")
		return at, err
	}
	for _, n := range c.nodes[:3] {
		first := ""
		ok(c.t, hosts.Until(within(c.t, 2*time.Minute), "the kubelet of "+n.Name+" to report", func(ctx context.Context) error {
			now, err := renewed(ctx, n.Name)
			if err == nil && (first == "" || now == first) {
				first = now
				return fmt.Errorf("the last report was at %s", now)
			}
			return err
		}))
	}
}
