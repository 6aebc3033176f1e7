//go:build e2e

package e2e

import (
	"context"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/test/hosts"
)

// onPair is two candidates with a tiebreaker, whose cards lose what was not synced.
var onPair = options{small: true, pair: true, cards: true, extra: "max_failovers: 100\n"}

// TestPair: two hosts lose their master twice, and it returns as the standby. The loss of the standby or of the router
// costs the master nothing. After a blackout the survivor alone needs the owner's word.
func TestPair(t *testing.T) {
	t.Parallel()
	c := newCluster(t, onPair)
	n1, n2 := c.nodes[0], c.nodes[1]
	edits := c.startEditor(c.outsider(), "pair")

	c.awaitCut(edits)
	cut := c.powerOff(n1)
	edits.waitFor(t, 3, 2*time.Minute)
	t.Logf("n2 takes writes %.1f s after the power cut\n%s", time.Since(cut).Seconds(), n2.must(t, "relevo status || true; relevo history"))
	ok(t, n1.Boot(within(t, 2*time.Minute)))
	c.wantHealedWith(n2)

	const apiProcess = "systemctl show -p MainPID,InvocationID kube-apiserver"
	process := n2.must(t, apiProcess)
	ok(t, c.lab.RouterOff(stepContext(t)))
	n2.waitPrints(t, "relevo status -o json || true", "the tiebreaker "+hosts.SwitchIP+" does not answer")
	ok(t, c.lab.Heal(stepContext(t)))
	c.wantHealedWith(n2)
	ok(t, c.lab.Firewall(stepContext(t), n1.Host, n2.Host))
	n2.waitPrints(t, "journalctl -u relevo", "this master goes on alone")
	n1.waitPrints(t, "journalctl -u relevo", "it has heard the master")
	edits.waitFor(t, 10, time.Minute)
	ok(t, c.lab.Heal(stepContext(t)))
	c.wantHealedWith(n2)
	if now := n2.must(t, apiProcess); now != process {
		t.Errorf("the API server of n2 was %q, and is %q", process, now)
	}

	ok(t, n2.LinkDown(stepContext(t)))
	edits.waitFor(t, 3, 2*time.Minute)
	ok(t, n2.LinkUp(stepContext(t)))
	c.wantHealedWith(n1)

	c.runSlow("Blackout", func(t *testing.T) {
		ok(t, c.lab.PowerCut(stepContext(t), n1.Host, n2.Host))
		ok(t, n1.Boot(within(t, 2*time.Minute)))
		n1.waitUntil(t, "to wait for n2", hasProblem(api.CodePartnerAwaited))
		t.Log(n1.must(t, "relevo status || true"))
		ok(t, hosts.Until(within(t, ops.MinAbsence+time.Minute), "the recovery", func(ctx context.Context) error {
			c.sleep(t, 5*time.Second) // each try starts the program
			_, err := n1.Run(ctx, "relevo", "recover", "--lost", "n2", "--yes")
			return err
		}))
		edits.waitFor(t, 3, 2*time.Minute)
		ok(t, n2.Boot(within(t, 2*time.Minute)))
		c.wantHealedWith(n1)
	})
	c.checkNoLossReported()
	edits.check(c)
}

func (c *cluster) wantHealedWith(master *node) {
	c.t.Helper()
	if got := c.waitHealed(); got != master {
		c.t.Fatalf("%s is the master, and not %s", got.Name, master.Name)
	}
}

// TestPairAssumption shows what docs/two-hosts.md says of a switch that isolates its ports from one moment on.
func TestPairAssumption(t *testing.T) {
	t.Parallel()
	c := newPair(t, options{extra: withTiebreaker})
	n1, n2 := c.nodes[0], c.nodes[1]
	c.wantHealedWith(n1)
	ok(t, c.lab.Partition(stepContext(t), c.hostsOf(n1), c.hostsOf(n2)))
	c.waitMasterSeenBy(2*time.Minute, n2, 1001)
	var ws writers
	for _, n := range c.nodes {
		ws = append(ws, c.startWriterWith(n.Name, 100*time.Millisecond, c.configMapCreator(hosts.VIP, n)))
	}
	for _, w := range ws {
		w.waitFor(t, 10, time.Minute)
	}
	ws.end()

	ok(t, c.lab.Heal(stepContext(t)))
	c.wantHealedWith(n2)
	if _, err := c.audit.Stop(); err == nil {
		t.Error("the audit has not noticed two masters")
	}
	c.audit = c.lab.Audit(hosts.Units...)
	if missing := ws[1:].check(c, n2); len(missing) > 0 {
		t.Errorf("the new master has lost %s", describeWrites(missing))
	}
	n2.waitUntil(t, "to report the writes of n1", hasProblem(api.CodeWritesLost))
	t.Log(n2.must(t, "relevo status || true"))
}
