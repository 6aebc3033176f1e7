//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// nemesis is a fault. do causes it and ends it, except for cut links, which the caller heals.
type nemesis struct {
	name string
	do   func(t *testing.T, c *cluster, r *rand.Rand)
}

// losesLease reports whether the fault can cut off the master together with its client. Such a
// master acknowledges writes until its lease ends, and they are lost.
func (n nemesis) losesLease() bool { return n.name == "halves" }

var nemeses = []nemesis{
	{"the API server hangs", func(t *testing.T, c *cluster, _ *rand.Rand) {
		m := c.currentMaster()
		_, err := m.Run(stepContext(t), "systemctl", "kill", "--signal=STOP", "kube-apiserver.service")
		ok(t, err)
		s, err := c.nodes[3].status(stepContext(t))
		ok(t, err)
		c.waitMasterSeenBy(3*time.Minute, c.nodes[3], s.Term+1) // after api.grace another host takes over
	}},
	{"one way: others do not hear the master", func(t *testing.T, c *cluster, r *rand.Rand) {
		m := c.currentMaster()
		for _, n := range c.nodes {
			if n != m {
				ok(t, c.lab.Cut(stepContext(t), m.Host, n.Host))
			}
		}
		c.sleep(t, 20*time.Second)
	}},
	{"somebody else has the virtual IP", func(t *testing.T, c *cluster, _ *rand.Rand) {
		n4 := c.nodes[3]
		_, err := n4.Run(stepContext(t), "ip", "address", "add", hosts.VIP+"/32", "dev", "eth0")
		ok(t, err)
		_, err = n4.Run(within(t, 2*time.Minute), "relevo", "step-down", "--why", "nemesis")
		ok(t, err)
		_, err = n4.Run(stepContext(t), "ip", "address", "del", hosts.VIP+"/32", "dev", "eth0")
		ok(t, err)
	}},
	{"a bridge: n1 and n2 do not hear each other", func(t *testing.T, c *cluster, r *rand.Rand) {
		ok(t, c.lab.Partition(stepContext(t), c.hostsOf(c.nodes[0]), c.hostsOf(c.nodes[1])))
		c.sleep(t, 20*time.Second)
	}},
	{"a fifth of all packets is lost", func(t *testing.T, c *cluster, _ *rand.Rand) {
		for _, a := range c.nodes {
			for _, b := range c.nodes {
				if a != b {
					ok(t, c.lab.Loss(stepContext(t), a.Host, b.Host, 20))
				}
			}
		}
		c.sleep(t, 25*time.Second)
	}},
	{"the master's link flaps", func(t *testing.T, c *cluster, _ *rand.Rand) {
		m := c.currentMaster()
		for range 3 {
			ok(t, m.LinkDown(stepContext(t)))
			c.sleep(t, 5*time.Second)
			ok(t, m.LinkUp(stepContext(t)))
			c.sleep(t, 5*time.Second)
		}
	}},
	{"power cut of the master", func(t *testing.T, c *cluster, r *rand.Rand) { c.powerCut(t, c.currentMaster(), r) }},
	{"a flood of connections, and a power cut of the master", func(t *testing.T, c *cluster, _ *rand.Rand) { c.floodedFailover(t) }},
	{"power cut of any host", func(t *testing.T, c *cluster, r *rand.Rand) { c.powerCut(t, c.randomNode(r), r) }},
	{"blackout", func(t *testing.T, c *cluster, _ *rand.Rand) {
		ok(t, c.lab.PowerCut(stepContext(t)))
		ok(t, c.lab.Boot(within(t, 2*time.Minute)))
	}},
	{"kill of an agent", func(t *testing.T, c *cluster, r *rand.Rand) { c.signal(t, c.randomNode(r), "relevo.service", "KILL") }},
	{"SIGSTOP of an agent", func(t *testing.T, c *cluster, r *rand.Rand) { c.signal(t, c.randomNode(r), "relevo.service", "STOP") }},
	{"kill of kine", func(t *testing.T, c *cluster, r *rand.Rand) { c.signal(t, c.currentMaster(), "kine.service", "KILL") }},
	{"kill of the API server", func(t *testing.T, c *cluster, r *rand.Rand) {
		c.signal(t, c.currentMaster(), "kube-apiserver.service", "KILL")
	}},
	{"the master freezes for a moment", func(t *testing.T, c *cluster, r *rand.Rand) {
		m := c.currentMaster()
		ok(t, m.Freeze(stepContext(t)))
		c.sleep(t, time.Duration(500+r.IntN(1500))*time.Millisecond)
		ok(t, m.Thaw(stepContext(t)))
	}},
	{"majority and minority", func(t *testing.T, c *cluster, r *rand.Rand) {
		p := r.Perm(4)
		ok(t, c.lab.Partition(stepContext(t), c.hostsOf(c.nodes[p[0]]), c.hostsOf(c.nodes[p[1]], c.nodes[p[2]], c.nodes[p[3]])))
		c.sleep(t, time.Duration(5+r.IntN(20))*time.Second)
	}},
	{"halves", func(t *testing.T, c *cluster, r *rand.Rand) {
		p := r.Perm(4)
		ok(t, c.lab.Partition(stepContext(t), c.hostsOf(c.nodes[p[0]], c.nodes[p[1]]), c.hostsOf(c.nodes[p[2]], c.nodes[p[3]])))
		c.sleep(t, time.Duration(5+r.IntN(20))*time.Second)
	}},
	{"the master's cable, with a client on the master", func(t *testing.T, c *cluster, _ *rand.Rand) { c.isolateMasterWithClient(t) }},
	{"a ring", func(t *testing.T, c *cluster, _ *rand.Rand) {
		for _, p := range [][2]int{{0, 2}, {2, 0}, {1, 3}, {3, 1}} {
			ok(t, c.lab.Cut(stepContext(t), c.nodes[p[0]].Host, c.nodes[p[1]].Host))
		}
		c.sleep(t, 20*time.Second)
	}},
	{"step-down", func(t *testing.T, c *cluster, _ *rand.Rand) {
		_, err := c.nodes[3].Run(within(t, 2*time.Minute), "relevo", "step-down", "--why", "nemesis")
		ok(t, err)
	}},
	{"an upgrade of all agents in the middle of a failover", func(t *testing.T, c *cluster, r *rand.Rand) {
		m := c.currentMaster()
		s, err := c.nodes[3].status(stepContext(t))
		ok(t, err)
		ok(t, m.PowerCut(stepContext(t)))
		ok(t, hosts.Until(within(t, time.Minute), "a promotion", func(ctx context.Context) error {
			now, err := c.nodes[3].status(ctx)
			if err == nil && now.Term == s.Term {
				err = errors.New("the term has not changed")
			}
			return err
		}))
		g, ctx := errgroup.WithContext(within(t, 2*time.Minute))
		for _, n := range c.nodes {
			if n != m {
				g.Go(func() error { _, err := n.Run(ctx, "dpkg", "-i", "/root/relevo.deb"); return err })
			}
		}
		ok(t, g.Wait())
		ok(t, m.Boot(stepContext(t)))
	}},
	{"the agent's loop hangs", func(t *testing.T, c *cluster, r *rand.Rand) { c.hangAgent(t, c.currentMaster()) }},
	{"power cut of the master, and no packet sockets to be had", func(t *testing.T, c *cluster, _ *rand.Rand) { c.failoverWithoutAnnouncement(t) }},
	{"systemctl restart of an agent", func(t *testing.T, c *cluster, r *rand.Rand) {
		_, err := c.randomNode(r).Run(stepContext(t), "systemctl", "restart", "relevo.service")
		ok(t, err)
	}},
}

// hangAgent blocks the agent's loop. Its file for the lease becomes a pipe that nobody reads. The
// watchdog has to kill the agent, and the next one works.
func (c *cluster) hangAgent(t *testing.T, n *node) {
	before := c.restarts(n)
	// The host itself removes the pipe, before the next agent can hang on it, too.
	_, err := n.Script(stepContext(t), `pid=$(systemctl show --property=MainPID --value relevo.service)
until mkfifo /run/relevo/lease.new 2>/dev/null; do :; done
while kill -0 "$pid" 2>/dev/null; do sleep 0.02; done
rm -f /run/relevo/lease.new`)
	ok(t, err)
	c.waitRestarted(n, before)
}

// sleep is how long a fault lasts. It is no replacement for a wait.
func (c *cluster) sleep(t *testing.T, d time.Duration) {
	select {
	case <-time.After(d):
	case <-t.Context().Done():
	}
}

func (c *cluster) randomNode(r *rand.Rand) *node { return c.nodes[r.IntN(len(c.nodes))] }

func (c *cluster) powerCut(t *testing.T, n *node, r *rand.Rand) {
	ok(t, n.PowerCut(stepContext(t)))
	c.sleep(t, time.Duration(r.IntN(15))*time.Second)
	ok(t, n.Boot(stepContext(t)))
}

func (c *cluster) signal(t *testing.T, n *node, unit, signal string) {
	_, err := n.Run(stepContext(t), "systemctl", "kill", "--kill-whom=main", "--signal="+signal, unit)
	ok(t, err)
	c.sleep(t, 3*time.Second)
}

// runFaults causes faults one after the other, with all checks after each. seed decides their details.
func runFaults(t *testing.T, c *cluster, list []nemesis, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 1))
	c.waitSteady(time.Minute)
	first, start := c.currentMaster().Name, c.footprints(t)
	var acked int
	term := uint64(0)
	for i, f := range list {
		good := true
		c.run(fmt.Sprintf("%03d %s", i+1, f.name), func(t *testing.T) {
			good = false
			if allHot() {
				for _, s := range c.waitMaster(time.Minute, "", 0).Standbys {
					c.waitHot(c.node(s.Node))
				}
			}
			w := c.startWriter(c.nodes[3], fmt.Sprintf("nemesis%d", i))
			w.waitFor(t, 30, time.Minute)
			before, err := c.nodes[3].status(stepContext(t))
			ok(t, err)
			f.do(t, c, r)
			ok(t, c.lab.Heal(stepContext(t)))
			ended := time.Now()
			c.waitReady(4*time.Minute, "", 0)
			if !c.nodes[3].On() {
				t.Fatal("n4 is off")
			}
			w.end()
			term = c.checkInvariants(t, w, term, before, f.losesLease())
			acked += w.count()
			t.Logf("in order again %.1f s after the fault; term %d", time.Since(ended).Seconds(), term)
			good = true
		})
		if !good {
			t.Fatalf("stopped after %d faults; SEED=%d repeats them", i+1, seed)
		}
		c.acknowledge(t)
	}
	c.waitSteady(time.Minute)
	end := c.footprints(t)
	t.Logf("files and goroutines: %v at the start, %v at the end", start, end)
	last := c.currentMaster().Name
	start[first], start[last] = start[last], start[first] // A master has more of both.
	for name, n := range end {
		if n.files > start[name].files+30 || n.goroutines > start[name].goroutines+40 {
			t.Errorf("the agent of %s has %d file descriptors and %d goroutines, %d and %d in that role at the start", name, n.files, n.goroutines, start[name].files, start[name].goroutines)
		}
	}
	t.Logf("%d faults, %d acknowledged writes, term %d", len(list), acked, term)
}

// checkInvariants checks what has to hold after any fault, and returns the term. lastTerm is the term
// after the previous fault, before the status just before this fault. losesLease is the fault's.
func (c *cluster) checkInvariants(t *testing.T, w *writer, lastTerm uint64, before api.Status, losesLease bool) uint64 {
	t.Helper()
	n4 := c.nodes[3]
	s, err := n4.status(stepContext(t))
	ok(t, err)
	if s.Term < lastTerm {
		t.Errorf("the term went back from %d to %d", lastTerm, s.Term)
	}
	// All acknowledged writes are there, with two exceptions: those in flight during a crash, and
	// those of a master that was cut off with its client while its lease lasted.
	switch missing := c.check(w, n4); {
	case len(missing) > 0 && s.Term == before.Term:
		t.Errorf("%d acknowledged writes are lost without a change of term", len(missing))
	case len(missing) > 20 && !losesLease:
		t.Errorf("%d acknowledged writes are lost", len(missing))
	case len(missing) > 20:
		c.checkLossOfOneLease(t, before, w, missing)
	}
	for _, n := range c.nodes[:3] {
		is := n.Name == s.Master.Node
		for _, u := range hosts.Units {
			state, err := n.UnitState(stepContext(t), u)
			if !is && u == hosts.Units[1] { // It runs on the replica in a hot standby, and in another while that misses the master.
				if conn, err := n4.DialContext(within(t, 5*time.Second), "tcp", fmt.Sprintf("%s:%d", n.IP, hosts.APIPort)); err == nil {
					conn.Close()
					t.Errorf("the API server of %s takes connections, but the master is %s", n.Name, s.Master.Node)
				}
				if !allHot() {
					ok(t, c.waitDown(n, u))
				}
			} else if err != nil || (state == "active") != is {
				t.Errorf("%s on %s is %s (%v), but the master is %s", u, n.Name, state, err, s.Master.Node)
			}
		}
	}
	checkVIP(t, c, n4, s.Master.Node)
	c.checkARP(t, s.Master.Node)
	if got := c.audit.Running(); len(got) != 1 || got[0] != s.Master.Node {
		t.Errorf("%v run the control plane, want the master %s alone", got, s.Master.Node)
	}
	var h api.History
	ok(t, n4.ask(stepContext(t), &h, "history"))
	for i := 1; i < len(h.Changes); i++ {
		if h.Changes[i].Term != h.Changes[i-1].Term-1 {
			t.Errorf("the history jumps: term %d after %d", h.Changes[i-1].Term, h.Changes[i].Term)
		}
	}
	return s.Term
}

// checkLossOfOneLease checks the losses of a master that was cut off together with a client: writes
// of one lease at most, and all of them are in its `relevo diff-lost`.
func (c *cluster) checkLossOfOneLease(t *testing.T, at api.Status, w *writer, missing []write) {
	t.Helper()
	const lease = 6 * time.Second // the default lease_ttl
	if d := missing[len(missing)-1].at.Sub(missing[0].at); d > lease {
		t.Errorf("%d acknowledged writes are lost, of %v", len(missing), d)
	}
	prefix, _, _ := strings.Cut(missing[0].name, "-")
	diffLost(t, c, c.node(at.Master.Node), at.Term+1, prefix+"-", writers{w}, missing)
}

// isolateMasterWithClient pulls the master's cable while a client on that host writes. The copy is not synchronous
// meanwhile: TestNoLoss has the same fault with one that is.
func (c *cluster) isolateMasterWithClient(t *testing.T) {
	synchronous := func(on bool, confirmers int) {
		for _, n := range c.nodes[:3] {
			n.setSynchronous(t, on)
		}
		c.waitProtected(confirmers)
		c.waitSteady(time.Minute)
	}
	synchronous(false, 0)
	m := c.currentMaster()
	at, err := m.status(stepContext(t))
	ok(t, err)
	w := c.startWriter(m, fmt.Sprintf("alone%d", at.Term))
	w.waitFor(t, 30, time.Minute)
	ok(t, m.LinkDown(stepContext(t)))
	next := c.waitMasterSeenBy(time.Minute, c.nodes[3], at.Term+1)
	ok(t, m.LinkUp(stepContext(t)))
	c.waitReady(2*time.Minute, next, at.Term+1)
	c.waitStandby(2*time.Minute, m.Name)
	w.end()
	missing := c.check(w, c.nodes[3])
	t.Logf("of a client on the master %d acknowledged writes are lost", len(missing))
	if len(missing) == 0 {
		t.Fatal("nothing is lost: the client was not cut off with the master")
	}
	c.checkLossOfOneLease(t, at, w, missing)
	synchronous(true, 2)
}

// footprint has the resources that an agent may leak.
type footprint struct{ files, goroutines int }

// footprints returns the footprint of each agent that runs.
func (c *cluster) footprints(t *testing.T) map[string]footprint {
	out := map[string]footprint{}
	for _, n := range c.nodes {
		if !n.On() {
			continue
		}
		text, err := n.Script(stepContext(t), `ls /proc/"$(systemctl show --property=MainPID --value relevo.service)"/fd | wc -l
curl -sf http://127.0.0.1:7948/metrics | grep '^go_goroutines ' | cut -d' ' -f2`)
		ok(t, err)
		var f footprint
		if _, err := fmt.Sscan(text, &f.files, &f.goroutines); err != nil {
			t.Fatalf("%s: number of files and goroutines: %q: %v", n.Name, text, err)
		}
		out[n.Name] = f
	}
	return out
}

// checkARP checks that the ARP entries for the virtual IP lead to the master.
func (c *cluster) checkARP(t *testing.T, master string) {
	t.Helper()
	text, err := c.node(master).Run(stepContext(t), "ip", "-o", "link", "show", "eth0")
	ok(t, err)
	for _, n := range c.nodes {
		if n.Name == master {
			continue
		}
		ok(t, hosts.Until(within(t, 20*time.Second), "the ARP entry of "+n.Name+" to lead to the master", func(ctx context.Context) error {
			out, err := n.Run(ctx, "ip", "neighbour", "show", hosts.VIP)
			f := strings.Fields(out)
			for i := range f {
				if err == nil && f[i] == "lladdr" && i+1 < len(f) && !strings.Contains(text, f[i+1]) && !strings.Contains(out, "FAILED") {
					err = fmt.Errorf("%s has %s at %s, the master %s is %s", n.Name, hosts.VIP, f[i+1], master, strings.TrimSpace(text))
				}
			}
			return err
		}))
	}
}
