//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/test/hosts"
)

// TestLeftovers has release 7 leave old versions below kine's compaction mark, by a switchover on slow hosts. The
// cluster is upgraded with stopped agents, and loses its master's power. No deleted object may return from then on.
func TestLeftovers(t *testing.T) {
	t.Parallel()
	old := releasedDeb(t, "0.0.7")
	debFile(t, version) // The compiler must not take the processors from running hosts.
	o := onSlowHosts(options{kine: true, ttl: longLease})
	c := &cluster{t: t, lab: hosts.NewLab(t, o.lab())}
	c.setUp(o, old)
	ok(t, c.lab.Unthrottle())
	client := c.outsider()

	c.writeBacklog(20_000, 2000) // release 7 prunes the oldest rows first, and does not get past these
	control := c.startEditor(client, "control")
	running := c.startEditor(client, "running")
	promoted := c.startEditor(client, "promoted")
	for _, e := range []*editor{control, running, promoted} {
		e.waitFor(t, 60, 2*time.Minute)
		e.end()
	}
	c.waitHealed()
	ok(t, c.lab.Throttle(stepContext(t)))
	c.voter().waitSwitchoverPossible(t, "n2")
	_, err := c.voter().Run(within(t, 10*time.Minute), "relevo", "switchover", "--to", "n2")
	ok(t, err)
	ok(t, c.lab.Unthrottle())
	master := c.waitHealed()

	control.deleteAll(c)
	c.compactKine()
	returned := control.differences(c)
	t.Logf("with release 7, %d deleted objects have returned", len(returned))
	if len(returned) == 0 {
		t.Fatal("release 7 has left nothing, so this test proves nothing")
	}

	const kineProcess = "systemctl show --property=MainPID kine.service"
	before := master.must(t, kineProcess)
	throughout := c.startEditor(client, "throughout")
	c.upgradeStopped(t)
	c.waitHealed()
	master.waitPrints(t, "journalctl --unit relevo", "removed obsolete rows")
	t.Log(master.must(t, "journalctl --unit relevo | grep -E 'removed obsolete rows|Started relevo' | tail -2"))
	running.deleteAll(c)
	c.compactKine()
	running.check(c)
	if after := master.must(t, kineProcess); after != before {
		t.Errorf("the upgrade has restarted kine: %s, was %s", after, before)
	}
	t.Log(c.node("n1").must(t, "relevo replica verify"))

	c.waitHealed()
	c.powerOff(master)
	throughout.waitFor(t, 50, 3*time.Minute)
	throughout.end()
	promoted.deleteAll(c)
	c.compactKine()
	c.node("n1").must(t, "systemctl restart "+strings.Join(hosts.Units, " "))
	ok(t, master.Boot(within(t, 2*time.Minute)))
	c.waitHealed()
	for _, e := range []*editor{running, promoted, throughout} {
		e.check(c)
	}
}

// kineClient connects to the master's kine. It needs options.kine.
func (c *cluster) kineClient() *kinetest.Client {
	client := kinetest.NewClient(fmt.Sprintf("%s:%d", hosts.VIP, hosts.KinePort), c.outsider().DialContext)
	client.BePatient()
	c.t.Cleanup(client.Close)
	return client
}

// writeBacklog adds so many superseded rows to kine, as versions of a hundred new objects. It returns the last revision.
func (c *cluster) writeBacklog(rows, valueBytes int) int64 {
	c.t.Helper()
	client := c.kineClient()
	ctx := within(c.t, 20*time.Minute)
	prefix := fmt.Sprintf("%sbacklog-%d/", customPrefix, time.Now().UnixNano())
	value := strings.Repeat("x", valueBytes)
	revisions := make([]int64, 100)
	for range rows / len(revisions) {
		var g errgroup.Group
		g.SetLimit(4)
		for i := range revisions {
			g.Go(func() (err error) {
				revisions[i], err = client.Put(ctx, fmt.Sprint(prefix, i), value, revisions[i])
				return err
			})
		}
		ok(c.t, g.Wait())
	}
	return slices.Max(revisions)
}

// compactKine has kine compact all that was written so far. It always keeps the last 1000 revisions.
func (c *cluster) compactKine() {
	c.t.Helper()
	ok(c.t, c.kineClient().Compact(stepContext(c.t), c.writeBacklog(1100, 1)))
}
