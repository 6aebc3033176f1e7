//go:build e2e

package e2e

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const onlyServers = "only servers may do that"

// TestRights sets a cluster up as the README does. n3 runs pods and votes, and n4 only runs pods. Both go on with their
// work, and neither gets a key.
func TestRights(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{Apps: true})
	c.hasMembers = true
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, strings.Replace(ofServer, "local-storage, ", "", 1))
	c.found(t, n2, n3, n4)
	const deploy = "deploy k3s --yes --no-switchover --master n1 --standby n2 --worker n3,n4"
	n4.types(t, deploy+atVIP, 1, onlyServers)
	n1.runsJob(t, deploy+atVIP, func() {})
	c.createWiki(t, n3, hosts.RealK3s() != "")

	c.run("commands", func(t *testing.T) {
		for _, n := range []*node{n3, n4} {
			for _, line := range []string{"backup /root", "access create eve --role admin", "token create", "switchover n2", "reboot n1 --yes",
				"promote " + n.Name, "deploy k3s --yes", "rotate ca"} {
				n.types(t, line, 1, onlyServers, "n1 or n2")
			}
			n.must(t, "relevo members; relevo history; relevo health; relevo services; relevo volume; relevo status || [ $? = 3 ]")
		}
		if tokens := n1.must(t, "relevo token list -o json"); strings.Contains(tokens, `"good"`) {
			t.Errorf("the token of init still admits hosts:\n%s", tokens)
		}
	})
	c.run("a volume moves between members", func(t *testing.T) {
		c.waitWiki(t, "")
		n3.writeWiki(t, storagePath, "of members")
		n1.types(t, "volume protect wiki -y --copy-on n4 --auto-failover", 0, "old, on n4")
		n1.types(t, "volume move wiki -y", 0, "are on n4")
		c.waitWiki(t, "of members")
	})
	c.run("disks", func(t *testing.T) {
		const planted = "planted-in-a-secret"
		c.kubeDo(t, http.MethodPost, wikiPath+"/secrets", `{"metadata": {"name": "unused"}, "stringData": {"key": "`+planted+`"}}`)
		for what, secret := range map[string]string{
			"the CA's key":        n1.must(t, "sed -n 2p /etc/relevo/pki/ca.key"),
			"k3s's server token":  n1.must(t, "sed 's/.*://' "+hosts.K3sDir+"/server/token"),
			"the key of k3s's CA": n1.must(t, "sed -n 2p "+hosts.K3sDir+"/server/tls/client-ca.key"),
			"a Secret":            planted,
		} {
			search := "grep -rlsF -D skip --exclude-dir=containerd --exclude-dir=images -e '" + strings.TrimSpace(secret) +
				"' /etc /root /run/relevo /var/log /var/lib/relevo* /var/lib/rancher /var/lib/kubelet || true"
			n2.waitPrints(t, search, "/") // The search finds it where it is.
			for _, n := range []*node{n3, n4} {
				if files := n.must(t, search); files != "" {
					t.Errorf("%s has %s in %s", n.Name, what, files)
				}
			}
		}
	})
	c.runSlow("a server reboots a member", func(t *testing.T) {
		n4.shortenShutdown(t)
		n2.runsJob(t, "reboot --yes n4", func() {})
		c.waitWiki(t, "of members")
	})
	c.runSlow("a member shuts down with a volume", func(t *testing.T) {
		n4.writeWiki(t, wikiData, "last")
		reboot(t, n4)
		n3.must(t, "grep -rqx last /var/lib/relevo-apps/ns.wiki")
		c.waitWiki(t, "last")
	})
	c.runSlow("the host of init dies", func(t *testing.T) {
		c.waitSteady(2 * time.Minute)
		c.waitProtected(1)
		c.powerOff(n1)
		c.waitMaster(2*time.Minute, "n2", 0)
		c.waitWiki(t, "last")
		n2.repeat(t, "remove n1 --off --yes", afterOutage)
		n3.waitPrints(t, "relevo status || true", "sudo relevo rotate ca")
		n2.runsJob(t, "deploy k3s --yes --no-switchover --standby n3", func() {})
		c.rotateCA(n2)
		c.waitStandby(2*time.Minute, "n3")
		n3.switchOver(t, "n3")
		c.waitNodesRenew([]*node{n2, n4}, time.Now())
		n3.waitPrints(t, "relevo status -o json | grep -c key-exposed || true", "0")
	})
	c.runSlow("a restore on a new board", func(t *testing.T) {
		board := c.bareBoard(t, options{k3s: k3sVersion}, "n5")
		ok(t, board.BarePi(stepContext(t), true))
		file := strings.TrimSpace(n3.must(t, "mkdir /root/saved; relevo backup --applications=false --no-start /root/saved >&2; ls /root/saved/*.tar.gz"))
		file = carry(t, n3, file, board)
		ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(n2, n3)...))
		t.Log(board.must(t, "relevo init --yes --restore "+file+" 2>&1"))
		n4.must(t, "timeout 180 systemctl restart k3s-agent") // It starts only if the new server takes the agent token.
		c.waitNodesRenew([]*node{n4}, time.Now())
		n4.waitPrints(t, "relevo status -o json | tr -d ' \n'", `"master":{"node":"n5"`)
		n4.types(t, "pause", 1, onlyServers)
		board.must(t, "relevo token create")
	})
}
