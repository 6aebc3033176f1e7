//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// clients write during a round of TestLoss: eight to kine, 400 times a second, and one to the API
// server, to see when that works again.
type clients struct {
	kine *kineWriters
	api  writers
}

func (c *cluster) startClients(from *node, prefix string) *clients {
	return &clients{c.startKineWriters(from, prefix), writers{c.startWriterWith(prefix+"-a", kinePace, c.configMapCreator(hosts.VIP, from))}}
}

func (cl *clients) all() writers { return append(slices.Clone(cl.kine.writers), cl.api...) }

// waitKineMoved waits until kine accepts writes on another host, and stops the clients that write
// to it. Without them the API server starts sooner.
func (cl *clients) waitKineMoved(t *testing.T) {
	t.Helper()
	cl.kine.writers[0].waitFor(t, 50, time.Minute)
	cl.kine.end()
}

// check stops the clients and returns the acknowledged writes that are lost.
func (cl *clients) check(c *cluster, from *node) []write {
	c.t.Helper()
	cl.all().end() // all writers end before the first list
	return append(cl.kine.check(c), cl.api.check(c, from)...)
}

// TestLoss checks what failovers lose without a synchronous copy, under at least 200 writes a second.
//
// If only kine and the API server die, the agent copies the rest of the datastore to a standby and
// hands over. No write may be lost.
//
// If the power is cut, only writes in flight may be lost: no more than the lag that the standby
// reported. `relevo diff-lost` on the old master has to list exactly these.
func TestLoss(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{ttl: 4 * time.Second, grace: 2 * time.Second, async: true, sync: "1s", kine: true, extra: "max_failovers: 100\n"})
	n4 := c.nodes[3]
	inf := c.startInformer(n4)
	for i := range rounds(5) {
		c.run(fmt.Sprintf("%02d the control plane is killed", i), func(t *testing.T) {
			begin, term, m, cl := c.startRound(t, fmt.Sprintf("kill%d", i))
			_, err := m.Script(stepContext(t), "mv /usr/local/bin/kine /root/; systemctl kill --signal=KILL "+strings.Join(hosts.Units, " "))
			ok(t, err)
			cl.waitKineMoved(t)
			next := c.waitMasterSeenBy(time.Minute, n4, term+1)
			cl.api[0].waitFor(t, 10, time.Minute)
			if missing := cl.check(c, n4); len(missing) > 0 {
				t.Errorf("the agent of %s was alive, and %d acknowledged writes are lost: %v", m.Name, len(missing), missing)
			}
			if i == 0 {
				c.checkCache(inf, n4) // once: client-go may wait for half a minute
			}
			_, err = m.Script(stepContext(t), "mv /root/kine /usr/local/bin/")
			ok(t, err)
			c.endRound(t, m, next, term+1, begin)
		})
		c.run(fmt.Sprintf("%02d power cut", i), func(t *testing.T) {
			prefix := fmt.Sprintf("cut%d", i)
			begin, term, m, cl := c.startRound(t, prefix)
			if i%2 == 0 {
				// Cut the standbys off for a while, so that some writes are surely lost.
				for _, n := range c.nodes[:3] {
					if n != m {
						ok(t, c.lab.Cut(stepContext(t), m.Host, n.Host))
					}
				}
				c.sleep(t, 1500*time.Millisecond)
			}
			cut := c.powerOff(m)
			told := c.freshAt(m)
			ok(t, c.lab.Heal(stepContext(t)))
			cl.waitKineMoved(t)
			next := c.waitMasterSeenBy(time.Minute, n4, term+1)
			cl.api[0].waitFor(t, 10, time.Minute)
			missing := cl.check(c, n4)
			oldest := cut
			for _, w := range missing {
				if w.at.Before(oldest) {
					oldest = w.at
				}
			}
			t.Logf("%d acknowledged writes lost, the oldest %.1f ms before the cut; %s had everything %.1f ms before it, it says",
				len(missing), ms(cut.Sub(oldest)), next, ms(cut.Sub(told[next])))
			if jumpSince(oldest) == 0 && oldest.Before(told[next].Add(-reportDelay)) {
				t.Errorf("that is more than the lag that %s reported", next)
			}
			ok(t, m.Boot(stepContext(t)))
			c.endRound(t, m, next, term+1, begin)
			diffLost(t, c, m, term+1, prefix+"-", cl.all(), missing)
			if i == rounds(5)-1 {
				c.checkCache(inf, n4)
			}
		})
	}
}

// reportDelay is how late a standby may learn that it has everything: the master reads and sends,
// and the machine is busy.
const reportDelay = 500 * time.Millisecond

// startRound waits until the cluster is steady, and starts the clients.
func (c *cluster) startRound(t *testing.T, prefix string) (begin time.Time, term uint64, master *node, cl *clients) {
	t.Helper()
	begin = time.Now()
	c.waitSteady(2 * time.Minute)
	s, err := c.nodes[3].status(stepContext(t))
	ok(t, err)
	t.Logf("in order after %.1f s", time.Since(begin).Seconds())
	cl = c.startClients(c.nodes[3], prefix)
	wrote := time.Now()
	cl.api[0].waitFor(t, 20, time.Minute)
	cl.kine.writers[0].waitFor(t, 50, time.Minute)
	t.Logf("%.0f writes/s", float64(cl.all().count())/time.Since(wrote).Seconds())
	return begin, s.Term, c.node(s.Master.Node), cl
}

// endRound waits until the old master is a ready standby of the new one.
func (c *cluster) endRound(t *testing.T, old *node, master string, term uint64, begin time.Time) {
	t.Helper()
	back := time.Now()
	c.waitReady(2*time.Minute, master, term)
	c.waitStandbyFresh(old.Name)
	c.acknowledge(t)
	t.Logf("the round took %.1f s, %.1f s of them until %s was a standby", time.Since(begin).Seconds(), time.Since(back).Seconds(), old.Name)
}

// freshAt returns when each standby of m last had everything, as it reports itself.
func (c *cluster) freshAt(m *node) map[string]time.Time {
	c.t.Helper()
	out := map[string]time.Time{}
	for _, n := range c.nodes[:3] {
		if n == m {
			continue
		}
		s, err := n.status(stepContext(c.t))
		ok(c.t, err)
		if i := slices.IndexFunc(s.Standbys, func(b api.Standby) bool { return b.Node == n.Name }); i >= 0 {
			out[n.Name] = s.Standbys[i].FreshAt
		}
	}
	return out
}

// diffLost checks that `relevo diff-lost` on the old master lists the lost writes, and none that is
// there.
func diffLost(t *testing.T, c *cluster, old *node, term uint64, prefix string, ws writers, missing []write) {
	t.Helper()
	var answer struct {
		Reports []struct {
			Objects []struct {
				Resource string `json:"resource"`
				Name     string `json:"name"`
				Op       string `json:"op"`
				Now      string `json:"now"`
			} `json:"objects"`
			More int `json:"writes_not_listed"`
		} `json:"reports"`
	}
	// The copy keeps the note of the promotion in memory for a while, like its rows.
	ok(t, hosts.Until(within(t, 90*time.Second), "diff-lost to know the term", func(ctx context.Context) error {
		return old.ask(ctx, &answer, "diff-lost", fmt.Sprint(term))
	}))
	listed := map[string]bool{}
	for _, r := range answer.Reports {
		if r.More > 0 {
			t.Errorf("diff-lost leaves out %d writes", r.More)
		}
		for _, o := range r.Objects {
			if (o.Resource == "configmaps" || o.Resource == customResource) && strings.HasPrefix(o.Name, prefix) {
				listed[o.Name] = true
				if o.Now != "absent" {
					t.Errorf("%s is listed as lost, and is %s", o.Name, o.Now)
				}
			}
		}
	}
	for _, w := range missing {
		if !listed[w.name] {
			t.Errorf("%s was acknowledged and is lost, and diff-lost does not list it", w.name)
		}
	}
	acked := map[string]bool{}
	for _, w := range ws {
		for _, a := range w.acked {
			acked[a.name] = true
		}
	}
	for _, w := range missing {
		delete(acked, w.name)
	}
	for name := range listed {
		if acked[name] {
			t.Errorf("diff-lost lists %s, which is there", name)
		}
	}
	t.Logf("diff-lost on %s lists %d: the %d that were acknowledged, and %d whose answer was still on its way", old.Name, len(listed), len(missing), len(listed)-len(missing))
}
