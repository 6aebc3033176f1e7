//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"relevo.dev/relevo/test/hosts"
)

// k3sVersion is what the stand-in calls itself. relevo compares it with the version of the API.
var k3sVersion = hosts.K3sVersion()

// k3sFailoverTest has a k3s server on SQLite and two agents that can take over, and cuts the server's
// power under writes. A standby has to become the server with the data, the other agents have to
// keep running, and the old server has to come back as an agent. NEMESIS=N repeats this N times.
// RELEVO_K3S names the k3s program; the default is the stand-in of test/k3s.
func k3sFailoverTest(t *testing.T, c *cluster) {
	for _, n := range c.nodes[1:3] {
		c.waitK3sAgent(n)
	}
	c.waitNodesRenew(c.nodes[:3], time.Time{})
	c.waitNoProblems() // a standby may still be copying
	inf := c.startInformer(c.nodes[3])
	var took []time.Duration
	for i := range rounds(3) {
		c.run(fmt.Sprintf("%02d power cut", i), func(t *testing.T) { took = append(took, c.cutServerPower(t, i, inf)) })
		if t.Failed() {
			return // the next round needs this one
		}
	}
	slices.Sort(took)
	t.Logf("%d power cuts, each to the first write: %.1f to %.1f s, median %.1f, 90th percentile %.1f",
		len(took), took[0].Seconds(), took[len(took)-1].Seconds(), took[len(took)/2].Seconds(), took[len(took)*9/10].Seconds())
	if hosts.RealK3s() == "" {
		c.checkOlderK3s(c.nodes[0])
	}
	c.waitNoProblems()
}

// cutServerPower cuts the power of the server, and checks its successor, the pods and the nodes. It
// returns the time from the cut to the first write.
func (c *cluster) cutServerPower(t *testing.T, round int, inf *informer) (took time.Duration) {
	n4 := c.nodes[3]
	c.waitSteady(2 * time.Minute)
	s, err := n4.status(stepContext(t))
	ok(t, err)
	m := c.node(s.Master.Node)
	others := slices.DeleteFunc(slices.Clone(c.nodes[:3]), func(n *node) bool { return n == m })
	pods := map[string]string{}
	for _, n := range others {
		pods[n.Name] = c.podPIDs(n)
	}
	ws := c.startWriters(n4, fmt.Sprintf("r%d", round))
	ws[0].waitFor(t, 100, time.Minute)
	c.waitProtected(2)
	before := ws[0].newest()

	cut := c.powerOff(m)
	next := c.waitMasterSeenBy(2*time.Minute, n4, s.Term+1)
	ws[0].waitFor(t, 20, time.Minute)
	took = ws.firstSince(before.rv + jump).Sub(cut)
	t.Logf("%s lost its power, %s is the server: the first write after %.1f s", m.Name, next, took.Seconds())
	c.waitK3sServer(c.node(next))
	inf.waitHas(t, ws[0].newest().name, time.Minute)
	checkExpired(t, c, before.rv)
	c.checkNoLoss(ws.check(c, n4))
	for _, n := range others {
		if got := c.podPIDs(n); got != pods[n.Name] {
			t.Errorf("the pods of %s did not survive the change of the master: their processes are %s, and were %s", n.Name, got, pods[n.Name])
		}
	}
	ok(t, m.Boot(stepContext(t)))
	c.waitStandby(2*time.Minute, m.Name)
	for _, n := range c.nodes[:3] {
		if n.Name != next {
			c.waitK3sAgent(n)
		}
	}
	c.waitNodesRenew(c.nodes[:3], cut)
	return took
}

// firstSince returns when the first write above a resourceVersion was acknowledged.
func (ws writers) firstSince(rv uint64) (first time.Time) {
	for _, w := range ws {
		w.mu.Lock()
		if i := slices.IndexFunc(w.acked, func(a write) bool { return a.rv > rv }); i >= 0 && (first.IsZero() || w.acked[i].at.Before(first)) {
			first = w.acked[i].at
		}
		w.mu.Unlock()
	}
	return first
}

// waitNodesRenew waits until each node has renewed its lease in the API after a moment. So the
// server accepts its certificates, token and password.
func (c *cluster) waitNodesRenew(nodes []*node, since time.Time) {
	c.t.Helper()
	leases := c.dynamicClient(hosts.VIP, c.voter(), 5*time.Second).Resource(schema.GroupVersionResource{Group: "coordination.k8s.io", Version: "v1", Resource: "leases"}).Namespace("kube-node-lease")
	ok(c.t, hosts.Until(within(c.t, 2*time.Minute), "the leases of the nodes", func(ctx context.Context) error {
		for _, n := range nodes {
			l, err := leases.Get(ctx, n.Name, metav1.GetOptions{})
			if err != nil {
				return err
			}
			text, _, _ := unstructured.NestedString(l.Object, "spec", "renewTime")
			at, err := time.Parse(time.RFC3339Nano, text)
			if err != nil || !stampedSince(at, since) {
				return fmt.Errorf("%s renewed its lease at %q (%v), not since %v", n.Name, text, err, since)
			}
		}
		return nil
	}))
}

// checkOlderK3s checks that a standby with an older k3s than the master is not ready, because a
// takeover would downgrade the API.
func (c *cluster) checkOlderK3s(n *node) {
	var minor int
	_, err := fmt.Sscanf(k3sVersion, "v1.%d", &minor)
	ok(c.t, err)
	older := fmt.Sprintf("v1.%d.4+k3s1", minor-1)
	c.installK3s(n, older)
	ok(c.t, hosts.Until(within(c.t, 90*time.Second), n.Name+" to be found too old", func(ctx context.Context) error {
		st, err := c.nodes[3].status(ctx)
		if err != nil {
			return err
		}
		for _, b := range st.Standbys {
			if b.Node == n.Name && !b.Ready && strings.Contains(b.Why, "k3s "+older+" here, "+hosts.APIVersion()+" on the master") {
				c.t.Logf("%s: %s", n.Name, b.Why)
				return nil
			}
		}
		return fmt.Errorf("the standbys are %+v", st.Standbys)
	}))
	c.installK3s(n, k3sVersion)
	c.waitStandby(2*time.Minute, n.Name)
}

// installK3s replaces the k3s program of a host, like its installer. Running processes keep the old
// one.
func (c *cluster) installK3s(n *node, version string) {
	c.t.Helper()
	bin, err := hosts.BuildK3s(within(c.t, 5*time.Minute), io.Discard, version)
	ok(c.t, err)
	ok(c.t, n.CopyIn(stepContext(c.t), bin, hosts.K3sProgram+".new", 0o755))
	_, err = n.Run(stepContext(c.t), "mv", hosts.K3sProgram+".new", hosts.K3sProgram)
	ok(c.t, err)
}

// waitK3sServer waits until a host runs the k3s server and not the agent.
func (c *cluster) waitK3sServer(n *node) {
	c.t.Helper()
	c.waitK3sUnits(n, "active", "inactive")
}

// waitK3sAgent waits until a host runs the k3s agent and not the server, and the agent connects to
// the virtual IP.
func (c *cluster) waitK3sAgent(n *node) {
	c.t.Helper()
	c.waitK3sUnits(n, "inactive", "active")
	ok(c.t, hosts.Until(within(c.t, time.Minute), n.Name+" to follow the virtual IP", func(ctx context.Context) error {
		text, err := n.Run(ctx, "cat", hosts.K3sDir+"/agent/etc/k3s-agent-load-balancer.json")
		if err == nil && !strings.Contains(text, fmt.Sprintf("%q", fmt.Sprintf("%s:%d", hosts.VIP, hosts.APIPort))) {
			err = fmt.Errorf("it connects to %s", text)
		}
		return err
	}))
}

func (c *cluster) waitK3sUnits(n *node, server, agent string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, time.Minute), "the units of "+n.Name, func(ctx context.Context) error {
		a, err := n.UnitState(ctx, hosts.K3sUnit)
		b, err2 := n.UnitState(ctx, hosts.K3sAgentUnit)
		if err := errors.Join(err, err2); err != nil {
			return err
		}
		if a != server || b != agent {
			return fmt.Errorf("%s is %s, %s is %s", hosts.K3sUnit, a, hosts.K3sAgentUnit, b)
		}
		return nil
	}))
}

// podPIDs returns the PIDs of a node's pods, after all of them have started.
func (c *cluster) podPIDs(n *node) (pids string) {
	c.t.Helper()
	name, want := hosts.K3sPods()
	ok(c.t, hosts.Until(within(c.t, 2*time.Minute), "the pods of "+n.Name, func(ctx context.Context) error {
		out, err := n.Run(ctx, "pgrep", "--exact", name)
		is := strings.Fields(out)
		if pids = strings.Join(is, " "); err == nil && len(is) != want {
			err = fmt.Errorf("%d processes called %s, not %d", len(is), name, want)
		}
		return err
	}))
	return pids
}
