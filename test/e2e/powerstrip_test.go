//go:build e2e

package e2e

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// onPowerStrip is two candidates and a voter, whose cards lose what was not synced.
var onPowerStrip = options{small: true, cards: true, extra: "max_failovers: 100\n"}

// TestPowerStrip upgrades a cluster of the last release host by host, and then cuts the master's power, and all power,
// under writes. The cluster has to equal its client's map. SLOW=1 does that ten times, NEMESIS= as often as it says.
func TestPowerStrip(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t, lab: hosts.NewLab(t, onPowerStrip.lab())}
	c.setUp(onPowerStrip, releasedDeb(t, hosts.LatestRelease))
	editors := []*editor{c.startEditor(c.outsider(), "upgrade")}
	for _, n := range []*node{c.nodes[1], c.nodes[2], c.nodes[0]} {
		ok(t, c.installDeb(stepContext(t), n, debFile(t, version)))
		n.must(t, "sync -f /")
		c.waitHealed()
	}
	editors[0].check(c)

	for round := range rounds(10) {
		edits := c.startEditor(c.outsider(), fmt.Sprint("round", round))
		editors = append(editors, edits)
		c.cutMaster(edits)
		if round%2 == 0 {
			c.cutAllBootMasterLast(edits)
		} else {
			c.awaitCut(edits)
			c.cutAll(edits)
		}
		c.waitHealed()
		if edits.check(c); t.Failed() {
			return
		}
	}
	for _, edits := range editors {
		edits.check(c)
	}
}

// TestPowerStripControl shows that the audit can fail: with asynchronous replication a blackout loses writes.
func TestPowerStripControl(t *testing.T) {
	t.Parallel()
	o := onPowerStrip
	o.async = true
	c := newCluster(t, o)
	edits := c.startEditor(c.outsider(), "control")
	edits.waitFor(t, 30, time.Minute)
	c.cutAll(edits)
	found := edits.differences(c)
	if t.Logf("%d objects differ from the map", len(found)); len(found) == 0 {
		t.Error("the audit has not noticed that the cards lost the last writes")
	}
}

// awaitCut returns the master of a healed cluster, at a random moment among a client's writes.
func (c *cluster) awaitCut(edits *editor) *node {
	c.waitHealed()
	edits.waitFor(c.t, 20, 2*time.Minute)
	master := c.waitHealed()
	c.sleep(c.t, rand.N(200*time.Millisecond))
	return master
}

// cutMaster cuts the master's power, and boots it when a standby serves.
func (c *cluster) cutMaster(edits *editor) {
	master := c.awaitCut(edits)
	c.powerOff(master)
	c.waitSuccessor(master)
	edits.waitFor(c.t, 10, 3*time.Minute)
	ok(c.t, master.Boot(within(c.t, 2*time.Minute)))
}

// cutAll cuts the power of all members at once, and boots them.
func (c *cluster) cutAll(edits *editor) {
	ok(c.t, c.lab.PowerCut(stepContext(c.t), c.hostsOf(c.nodes...)...))
	ok(c.t, c.lab.Boot(within(c.t, 3*time.Minute), c.hostsOf(c.nodes...)...))
	edits.waitFor(c.t, 10, 3*time.Minute)
}

// cutAllBootMasterLast cuts all power until the standby has served without the master. If the standby's card was too slow
// for the last write, it rightly waits for the master instead.
func (c *cluster) cutAllBootMasterLast(edits *editor) {
	t := c.t
	for range 5 {
		master := c.awaitCut(edits)
		standby := c.besides(master)
		ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(c.nodes...)...))
		ok(t, c.lab.Boot(within(t, 3*time.Minute), standby.Host, c.voter().Host))
		serves := func(s api.Status) bool {
			return s.Master != nil && s.Master.Node == standby.Name && s.Master.HasWorkingAPI()
		}
		s := standby.waitUntil(t, "to serve, or to wait for "+master.Name, func(s api.Status) bool {
			return serves(s) || strings.Contains(fmt.Sprint(s.Problems), "may lack writes")
		})
		if serves(s) {
			edits.waitFor(t, 10, 3*time.Minute)
		}
		ok(t, master.Boot(within(t, 2*time.Minute)))
		if serves(s) {
			return
		}
		t.Logf("%s has waited for %s: %+v", standby.Name, master.Name, s.Problems)
	}
	t.Fatal("after five blackouts the standby has never taken over without the master")
}
