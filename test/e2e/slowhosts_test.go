//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/test/hosts"
)

// onSlowHosts returns o for two slow candidates and a slow voter, with the default lease.
func onSlowHosts(o options) options {
	o.small, o.slowHosts, o.extra = true, true, "max_failovers: 100\n"
	return o
}

// TestSlowHosts restarts the master's agent while its card is busy, cuts the master's power, and ends the next master's disk.
// The mastership may move, but two hosts must never answer, and no acknowledged write may be lost.
func TestSlowHosts(t *testing.T) {
	t.Parallel()
	c := newCluster(t, onSlowHosts(options{}))
	c.waitSteady(2 * time.Minute) // an arbiter on the busy card could decide nothing
	master := c.waitHealed()
	ws := c.startSlowWriters(master, "restart", 50*time.Millisecond)
	edits := c.startEditor(c.outsider(), "edited")
	var bulk errgroup.Group
	ctx := within(t, 5*time.Minute)
	bulk.Go(func() error { return master.WriteBulk(ctx, 250) })
	c.sleep(t, 3*time.Second)
	// The job may fail, as when the watchdog ends the agent. systemd has to start it again then.
	_, err := master.Run(ctx, "systemctl", "restart", "relevo.service")
	t.Logf("systemctl restart relevo: error %v", err)
	ok(t, bulk.Wait())
	next := c.waitHealed()
	ws[0].waitFor(t, 10, 2*time.Minute)
	if missing := ws.check(c, c.outsider()); len(missing) > 0 {
		t.Errorf("the restart lost %s", describeWrites(missing))
	}

	before := ws
	ws = c.startSlowWriters(next, "cut", 50*time.Millisecond)
	master = c.waitHealed()
	c.powerOff(master)
	ws[0].waitFor(t, 10, 3*time.Minute)
	ok(t, master.Boot(within(t, 2*time.Minute)))
	master = c.waitHealed()
	before = append(before, ws...)
	if missing := before.check(c, c.outsider()); len(missing) > 0 {
		t.Fatalf("after the power cut the API lacks %s", describeWrites(missing))
	}

	ok(t, c.lab.Unthrottle()) // to save time
	ws = c.startSlowWriters(master, "disk", 50*time.Millisecond)
	master = c.waitHealed()
	ok(t, master.DropCard())
	c.waitSuccessor(master)
	ws[0].waitFor(t, 10, 3*time.Minute)
	c.waitFailedDisk(master)
	c.voter().waitPrints(t, "relevo status", "disk of "+master.Name+" has failed")
	if missing := append(ws, before...).check(c, c.outsider()); len(missing) > 0 {
		t.Errorf("after the end of the disk the API lacks %s", describeWrites(missing))
	}
	edits.check(c)
}

// outsider returns the fast host beside a small cluster, which no fault hits.
func (c *cluster) outsider() *node { return &node{c.lab.Host("n4")} }

// startSlowWriters starts two clients of the virtual IP. The first is outside of the cluster. The second is on the master,
// and so stays with it for as long as it has the address.
func (c *cluster) startSlowWriters(master *node, prefix string, pace time.Duration) (ws writers) {
	for _, from := range []*node{c.outsider(), master} {
		ws = append(ws, c.startWriterWith(prefix+"-"+from.Name, pace, c.configMapCreator(hosts.VIP, from)))
	}
	for _, w := range ws {
		w.waitFor(c.t, 5, 2*time.Minute)
	}
	return ws
}

// waitHealed waits until all members agree on a master that serves, protects writes and could be replaced, and returns it.
func (c *cluster) waitHealed() (master *node) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, 5*time.Minute), "the cluster to heal", func(ctx context.Context) error {
		master = nil
		for _, n := range c.nodes {
			s, err := n.status(ctx)
			switch {
			case err != nil:
				return fmt.Errorf("%s: %w", n.Name, err)
			case s.Master == nil || !s.Master.HasWorkingAPI() || master != nil && s.Master.Node != master.Name:
				return fmt.Errorf("%s sees the master %+v, and the problems %+v", n.Name, s.Master, s.Problems)
			case !s.Failover.Possible || s.Writes == nil || !s.Writes.Protected:
				return fmt.Errorf("%s says of a failover %+v, and of writes %+v", n.Name, s.Failover, s.Writes)
			}
			master = c.node(s.Master.Node)
		}
		return nil
	}))
	return master
}

func describeWrites(ws []write) string {
	const clock = "15:04:05.000"
	first, last := ws[0], ws[len(ws)-1]
	return fmt.Sprintf("%d acknowledged writes, from %s at %s to %s at %s", len(ws), first.name, first.at.Format(clock), last.name, last.at.Format(clock))
}
