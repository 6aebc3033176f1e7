//go:build e2e

package e2e

import (
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestPairServices follows the README with two hosts. A service with automatic failover then survives a firewall between
// them, the loss of its host as the master, and the loss of its host as the standby.
func TestPairServices(t *testing.T) {
	t.Parallel()
	l := &autoLab{bareCluster: newBareCluster(t, hosts.Options{Apps: true}), lease: volumeLease(shortTTL)}
	l.powerOff(l.nodes[2])
	l.nodes = l.nodes[:2]
	n1, n2 := l.nodes[0], l.nodes[1]
	l.settings = fmt.Sprintf("lease_ttl: %v\nmax_failovers: 100", shortTTL)
	l.found(t, n2)
	n1.runsJob(t, "deploy k3s --yes --no-switchover --master n1"+atVIP, func() {})
	n1.waitPrints(t, "relevo deploy status -o json", "tiebreaker: gateway")
	for _, n := range l.nodes {
		n.must(t, "echo 'tiebreaker: gateway' >>/etc/relevo/relevo.yaml; systemctl reload relevo")
	}
	l.wantHealedWith(n1)
	l.createWiki(t, n1, false)
	l.pods = l.lab.ObservePods(wikiPort)
	t.Cleanup(l.pods.Stop)
	l.explainFailure(t)
	l.waitServing(t, n1)
	n1.writeWiki(t, storagePath, "first")
	n1.types(t, "volume protect wiki -y --auto-failover", 0)

	armedOn := func(host *node) {
		t.Helper()
		l.waitHealed().waitProtected(t, "the automatic failover to be ready", func(a api.App) bool {
			return a.Board == host.Name && a.State == api.AppRunning && a.Work == nil && a.AutoFailover != nil && a.AutoFailover.Ready
		})
		l.waitServing(t, host)
	}
	armedOn(n1)
	process := n1.wikiProcess(t)
	ok(t, l.lab.Firewall(stepContext(t), n1.Host, n2.Host))
	l.outlastLease(t)
	l.waitServing(t, n1)
	ok(t, l.lab.Heal(stepContext(t)))
	armedOn(n1)
	if now := n1.wikiProcess(t); now != process {
		t.Errorf("the wiki was process %s, and is %s", process, now)
	}

	for _, lost := range []*node{n1, n2} {
		other := l.besides(lost)
		l.makeMaster(t, n1)
		lost.writeWiki(t, wikiData, lost.Name)
		lost.types(t, "volume copy wiki --accept-loss", 0)
		armedOn(lost)
		setCables(t, (*hosts.Host).LinkDown, lost)
		cut := time.Now()
		l.waitServing(t, other)
		t.Logf("the wiki answers on %s %.1f s after the cut", other.Name, time.Since(cut).Seconds())
		other.waitPrints(t, "cat "+wikiData+"/media-wiki-0/text", lost.Name)
		setCables(t, (*hosts.Host).LinkUp, lost)
		lost.waitPrints(t, "pgrep -f 'httpd -p 808[0]' || echo gone", "gone")
		l.checkOneInstance(t)
		l.waitHealed()
	}
}
