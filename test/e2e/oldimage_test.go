//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/test/hosts"
)

func oldImageTest(_ *testing.T, c *cluster) { oldImageTests(c, path.Dir(hosts.Datastore)) }

func TestOldImageEtcd(t *testing.T) {
	t.Parallel()
	o := commonOptions
	o.etcd = true
	oldImageTests(newCluster(t, o), "/var/lib/etcd")
}

// TestOldImageAsync has standbys that confirm no writes, so that a cut-off master really loses some.
func TestOldImageAsync(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{ttl: longLease, async: true, extra: commonOptions.extra})
	c.settle()
	c.bootOldImage(t, path.Dir(hosts.Datastore))

	// A restore is no loss. What a master acknowledges while it is cut off is one.
	m, n4 := c.nodes[0], c.nodes[3]
	m.must(t, "mkdir /root/backups; relevo backup /root/backups")
	c.writeToAllDisks("undone")
	m.must(t, "relevo restore --yes /root/backups/*.tar*")
	c.settle()
	m = c.nodes[0]
	w := c.startWriter(m, "alone")
	w.waitFor(t, 10, time.Minute)
	ok(t, c.lab.Partition(stepContext(t), c.hostsOf(m), c.hostsOf(c.nodes[1:]...)))
	w.waitFor(t, 10, time.Minute)
	c.waitMasterSeenBy(2*time.Minute, n4, c.term+1)
	w.end()
	ok(t, c.lab.Heal(stepContext(t)))
	t.Logf("%+v", c.waitLossOn(m, c.term+1))
	s, err := n4.status(stepContext(t))
	ok(t, err)
	for _, p := range s.Problems {
		if p.Code == api.CodeWritesLost && p.Values.Term != c.term+1 {
			t.Errorf("false alarm: %+v", p)
		}
	}
}

// oldImageTests takes the master's disk back in time. datastore is the directory of kine or etcd.
func oldImageTests(c *cluster, datastore string) {
	n4 := c.nodes[3]
	c.settle()
	c.run("the newest data wins", func(t *testing.T) { c.bootOldImage(t, datastore) })
	if c.t.Failed() {
		return // the next cases need the term that it ends in
	}

	replaceByHand := func(t *testing.T, prefix string) (*node, *writer) {
		m := c.currentMaster()
		putBack := m.imageData(t, datastore)
		w := c.writeToAllDisks(prefix)
		units := strings.Join(hosts.Units, " ")
		m.must(t, "systemctl stop --no-block "+units+"; systemctl kill -s KILL "+units+" || true; systemctl stop "+units+"; systemctl reset-failed")
		putBack()
		m.must(t, "systemctl start --no-block "+units)
		return m, w
	}
	c.run("a datastore replaced by hand loses", func(t *testing.T) {
		_, w := replaceByHand(t, "hand")
		c.waitMaster(2*time.Minute, "", c.term+1)
		c.settle()
		if missing := c.check(w, n4); len(missing) > 0 {
			t.Fatalf("%d of %d acknowledged writes are lost", len(missing), w.count())
		}
	})

	c.run("a loss is reported until acknowledged", func(t *testing.T) {
		n4.must(t, "relevo pause") // so nothing stops the master
		m, w := replaceByHand(t, "paused")
		standby := c.nodes[1]
		c.waitLossOn(standby, c.term)
		c.waitMaster(2*time.Minute, m.Name, c.term)
		standby.must(t, "systemctl restart relevo")
		c.waitLossOn(c.nodes[2], c.term)
		p := c.waitLossOn(standby, c.term)
		t.Logf("%+v", p)

		var answer struct{ Reports []lost.Report }
		ok(t, standby.ask(stepContext(t), &answer, "diff-lost", p.Values.Name))
		listed := map[string]bool{}
		for _, r := range answer.Reports {
			for _, o := range r.Objects {
				listed[o.Name] = o.Now == lost.Absent
			}
		}
		for _, write := range w.acked {
			if !listed[write.name] {
				t.Fatalf("diff-lost lists %d objects, but not %s as absent", len(listed), write.name)
			}
		}
		const pins = "find /var/lib/relevo/replica -name '*-pin'"
		before := standby.must(t, pins)
		t.Log(n4.must(t, "relevo resume; relevo acknowledge"))
		if after := standby.must(t, pins); before == "" || after != "" {
			t.Errorf("pinned before the acknowledgement: %q, after it: %q", before, after)
		}
		// A sample of health may have seen the killed units, and its warning is slow to end.
		n4.waitPrints(t, "relevo status | grep UnitFailed || echo settled", "settled")
		c.waitNoProblems()
	})
}

// bootOldImage cuts all power, and boots the master with an image that lacks 300 objects.
func (c *cluster) bootOldImage(t *testing.T, datastore string) {
	m := c.currentMaster()
	putBack := m.imageData(t, datastore, "/var/lib/relevo")
	w := c.writeToAllDisks("image")
	ok(t, c.lab.PowerCut(stepContext(t)))
	putBack()
	pretendReboot(t, m)
	for _, n := range c.nodes {
		ok(t, n.PowerOn(stepContext(t)))
	}
	c.settle()
	if missing := c.check(w, c.nodes[3]); len(missing) > 0 {
		t.Fatalf("%d of %d acknowledged writes are lost", len(missing), w.count())
	}
	c.waitNoProblems()
}

// imageData copies directories of a running master at one moment, and returns what puts the copy back.
// If that takes long, the watchdog ends the stopped agent.
func (n *node) imageData(t *testing.T, dirs ...string) (putBack func()) {
	list := strings.Join(dirs, " ")
	n.must(t, fmt.Sprintf(`pids=$(systemctl show --value -p MainPID relevo %s); kill -STOP $pids
trap 'kill -CONT $pids || true' EXIT; tar -cPf /root/image.tar %s`, hosts.Units[0], list))
	n.must(t, "sync /root/image.tar")
	return func() {
		_, err := n.ScriptOnDisk(stepContext(t), "find "+list+" -mindepth 1 -delete; tar -xPf /root/image.tar; rm /root/image.tar")
		ok(t, err)
	}
}

// writeToAllDisks creates 300 objects. A comparison makes the standbys write them before sync_interval is over.
func (c *cluster) writeToAllDisks(prefix string) *writer {
	w := c.startWriterWith(prefix, time.Millisecond, c.configMapCreator(hosts.VIP, c.nodes[3]))
	w.waitFor(c.t, 300, 2*time.Minute)
	w.end()
	c.nodes[3].must(c.t, "relevo replica verify")
	return w
}

// waitLossOn waits until each member reports the lost writes of a term that a host has set aside.
func (c *cluster) waitLossOn(keeper *node, term uint64) (p api.Problem) {
	c.t.Helper()
	for _, n := range c.nodes {
		ok(c.t, hosts.Until(within(c.t, 2*time.Minute), n.Name+" to report the loss on "+keeper.Name, func(ctx context.Context) error {
			s, err := n.status(ctx)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(s.Problems, func(p api.Problem) bool {
				return p.Code == api.CodeWritesLost && p.Values == api.Values{Node: keeper.Name, Term: term, Name: fmt.Sprint(term)}
			})
			if i < 0 {
				return fmt.Errorf("the problems are %+v", s.Problems)
			}
			p = s.Problems[i]
			return nil
		}))
	}
	return p
}
