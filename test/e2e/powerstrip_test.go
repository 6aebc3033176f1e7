//go:build e2e

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// onPowerStrip is two candidates and a voter, whose cards lose what was not synced.
var onPowerStrip = options{small: true, cards: true, extra: "max_failovers: 100\n"}

// TestPowerStrip upgrades a cluster of the last release host by host, and then cuts the master's power, and all power,
// under writes, also beside an unfit standby. The cluster has to equal its client's map, and report no loss. SLOW=1 does that ten times, NEMESIS= as often as it says.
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
		c.cutBesideUnfitStandby(edits, round)
		c.checkNoLossReported()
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

// cutBesideUnfitStandby cuts the power of a master whose standby follows it, but cannot take over. The master has every
// acknowledged write, so the API has to return when it boots. In odd rounds the standby loses its power too. It ends edits
// in the first two rounds of four, so that the standby is ahead only by a Lease.
func (c *cluster) cutBesideUnfitStandby(edits *editor, round int) {
	t := c.t
	master := c.awaitCut(edits)
	standby := c.besides(master)
	makeFit := standby.makeUnfit(t)
	master.waitUntil(t, "to go on without a standby", func(s api.Status) bool {
		return s.Writes != nil && slices.Equal(s.Writes.Stored, []string{master.Name})
	})
	if round%4 < 2 {
		edits.end()
	}
	c.createLease(master)
	cut := c.hostsOf([]*node{master, standby}[:1+round%2]...)
	ok(t, c.lab.PowerCut(stepContext(t), cut...))
	ok(t, c.lab.Boot(within(t, 3*time.Minute), cut...))
	probe := c.startWriter(c.voter(), fmt.Sprint("unfit", round))
	probe.waitFor(t, 1, 2*time.Minute)
	probe.end()
	makeFit()
	c.waitHealed()
}

// makeUnfit keeps a standby from taking over, until makeFit is called. It still follows the master.
func (n *node) makeUnfit(t *testing.T) (makeFit func()) {
	const dropIn = "/etc/relevo/relevo.d/unfit.yaml"
	n.must(t, "echo 'candidate: {never: true}' >"+dropIn+"; sync -f /; systemctl reload relevo")
	return func() { n.must(t, "rm "+dropIn+"; sync -f /; systemctl reload relevo") }
}

// createLease makes a write that waits for no disk.
func (c *cluster) createLease(from *node) {
	leases := schema.GroupVersionResource{Group: "coordination.k8s.io", Version: "v1", Resource: "leases"}
	object := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "coordination.k8s.io/v1",
		"kind":       "Lease",
		"metadata":   map[string]any{"generateName": "test-"},
	}}
	_, err := c.dynamicClient(hosts.VIP, from, time.Minute).Resource(leases).Namespace("default").Create(stepContext(c.t), object, metav1.CreateOptions{})
	ok(c.t, err)
}

// checkNoLossReported fails the test if the status calls a write lost, although it was never acknowledged.
func (c *cluster) checkNoLossReported() {
	s, err := c.voter().status(stepContext(c.t))
	ok(c.t, err)
	if hasProblem(api.CodeWritesLost)(s) {
		c.t.Errorf("a false alarm: %+v", s.Problems)
	}
}

// hasProblem returns a condition for waitUntil.
func hasProblem(code api.Code) func(api.Status) bool {
	return func(s api.Status) bool {
		return slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Code == code })
	}
}
