//go:build e2e

package e2e

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// writesInTwoLeases gives each voter the time to probe the API. One that never reached it is no witness.
const writesInTwoLeases = 30

// TestDiverted sends the LAN of one host into a tunnel, so that it can call and cannot be called. A client on the LAN
// has to get an API while that lasts, since the owner accepts lost writes. NEMESIS= repeats the race of the arbiter.
func TestDiverted(t *testing.T) {
	t.Parallel()
	// The grace is that of k3s and kubeadm.
	c := newCluster(t, options{small: true, ttl: 3 * time.Second, grace: 2 * time.Minute, extra: "max_failovers: 100\naccept_lost_writes: true\n"})
	c.run("Arbiter", func(t *testing.T) {
		for range rounds(2) {
			c.divertArbiter()
		}
	})
	c.run("Master", func(t *testing.T) {
		master := c.waitHealed()
		ws := c.startSlowWriters(master, "master", 200*time.Millisecond)
		ws[0].waitFor(t, writesInTwoLeases, time.Minute)
		c.waitWayBack(master, c.divert(master), "master", ws)
		if missing := c.check(ws[0], c.outsider()); len(missing) > 0 {
			t.Errorf("the client on the LAN has lost %s", describeWrites(missing))
		}
	})
	c.run("Successor", func(t *testing.T) {
		old := c.waitHealed()
		next := c.besides(old)
		ws := writers{c.startLANWriter("successor")}
		ws[0].waitFor(t, writesInTwoLeases, time.Minute)
		ok(t, old.PowerCut(stepContext(t)))
		c.waitSuccessor(old)
		undo := c.divert(next)
		ok(t, old.Boot(within(t, 2*time.Minute)))
		c.waitWayBack(next, undo, "successor", ws)
	})
}

// divert lasts until undo is called, or the subtest ends.
func (c *cluster) divert(n *node) (undo func()) {
	t := c.t
	ok(t, n.Divert(stepContext(t)))
	undo = sync.OnceFunc(func() { ok(t, n.Undivert(context.WithoutCancel(t.Context()))) })
	t.Cleanup(undo)
	return undo
}

func (c *cluster) startLANWriter(prefix string) *writer {
	w := c.startWriterWith(prefix, 200*time.Millisecond, c.configMapCreator(hosts.VIP, c.outsider()))
	w.waitFor(c.t, 5, 2*time.Minute)
	return w
}

// divertArbiter makes the standby the arbiter, and diverts it at a random moment. The master has to keep its term.
func (c *cluster) divertArbiter() {
	t := c.t
	master := c.waitHealed()
	standby := c.besides(master)
	for {
		s := master.waitUntil(t, "to see another arbiter", func(s api.Status) bool {
			return s.Failover.Possible && s.Quorum.Leader != "" && s.Quorum.Leader != master.Name
		})
		if s.Quorum.Leader == standby.Name {
			break
		}
		c.node(s.Quorum.Leader).must(t, "systemctl restart relevo")
		c.waitHealed()
	}
	term := c.termsAfter(0)[0].Term
	w := c.startLANWriter("arbiter" + time.Now().Format("150405"))
	c.sleep(t, rand.N(3*time.Second))
	undo := c.divert(standby)
	c.waitTunnelNamed(master, standby)
	w.waitFor(t, 25, time.Minute)
	undo()
	c.waitHealed()
	writers{w}.end()
	if missing := c.check(w, c.outsider()); len(missing) > 0 {
		t.Errorf("lost %s", describeWrites(missing))
	}
	if changes := c.termsAfter(term); len(changes) > 0 {
		t.Fatalf("the master has changed: %+v", changes)
	}
}

func (c *cluster) waitTunnelNamed(on, diverted *node) {
	on.waitPrints(c.t, "relevo status -o json | grep -A9 '"+diverted.Name+" is on, but' || true", "--accept-routes=false")
}

// waitWayBack waits until the first writer, which is on the LAN, gets another master than the diverted one. Any write that
// is lost has to be reported once that host can be called again.
func (c *cluster) waitWayBack(diverted *node, undo func(), prefix string, ws writers) {
	t := c.t
	other := c.besides(diverted)
	c.waitSuccessor(diverted)
	ws[0].waitFor(t, 5, time.Minute)
	c.waitTunnelNamed(other, diverted)
	t.Log(other.must(t, "relevo status || true; relevo history"))
	undo()
	if master := c.waitHealed(); master != other {
		t.Errorf("%s is the master", master.Name)
	}
	ws.end()
	if missing := ws.compare(c, c.storedObjects(c.outsider())); len(missing) > 0 {
		other.waitUntil(t, "to report "+describeWrites(missing), func(s api.Status) bool {
			return slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Code == api.CodeWritesLost })
		})
		diffLost(t, c, diverted, c.termsAfter(0)[0].Term, prefix, ws, missing)
	}
	c.acknowledge(t)
}
