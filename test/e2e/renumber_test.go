//go:build e2e

package e2e

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const otherVIP = "10.78.0.200"

// renumber moves all hosts to 10.N.0.0/24, where they get other host numbers, too.
func (c *cluster) renumber(t *testing.T, network byte) {
	for i, n := range c.nodes {
		ok(t, n.Readdress(stepContext(t), netip.AddrFrom4([4]byte{10, network, 0, network - 40 + byte(i)})))
	}
}

// TestRenumberK3s moves a deployed k3s to another subnet after the change, with a worker off. It moves back with the command
// typed before the change. It is meant for RELEVO_K3S.
func TestRenumberK3s(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{Apps: true})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	_, ofServer := hosts.K3sHere()
	if hosts.RealK3s() != "" {
		ofServer = strings.Replace(ofServer, "coredns, ", "", 1)
	}
	n1.k3sSettings(t, ofServer)
	n3.k3sSettings(t, "node-ip: "+n3.IP.String()+"\n")
	c.found(t, n2, n3, n4)
	c.waitEnrolled()
	n3.waitPrints(t, "relevo members | grep -c alive", "4")
	n3.types(t, "deploy k3s --yes --no-switchover --worker n3 --worker n4"+atVIP, 0)
	var err error
	c.kube, err = n1.K3sAdmin(stepContext(t))
	ok(t, err)
	n3.types(t, "vip set "+n4.IP.String()+" --dry-run", 3, "has it")

	t.Log("the hosts boot behind a new router")
	if hosts.RealK3s() == "" { // containerd would not start with fixed routes through the old subnet.
		c.each(t, "sed -i '/ip route/d' /etc/systemd/system/containerd.service.d/60-routes.conf")
	}
	ok(t, c.lab.PowerCut(stepContext(t)))
	c.renumber(t, 78)
	for _, n := range c.nodes[:3] {
		ok(t, n.PowerOn(stepContext(t)))
	}
	n3.waitPrints(t, "relevo status -o json | tr -d ' \n' | grep vip-outside", `"have_quorum":true`)
	n3.types(t, "status", 3, "is not in the hosts' network, 10.78.0.0/24")
	n3.types(t, "vip set 10.79.0.200 --yes", 1, "unused address in 10.78.0.0/24")
	n1.types(t, "vip set "+otherVIP+" --yes", 3, "left out, since", "Done in")
	n3.must(t, "grep -F "+otherVIP+" /root/.kube/config; grep -F "+n3.IP.String()+" /etc/rancher/k3s/config.yaml")
	c.checkNoAddress(t, c.nodes[:3], "10.77.0.")
	ok(t, n4.PowerOn(stepContext(t)))
	n3.waitPrints(t, "relevo status", "n4 may still use the old address")
	n3.waitPrints(t, "relevo members | grep -c alive", "4")
	n3.runsJob(t, "vip set "+otherVIP+" --yes", func() {})
	n3.types(t, "vip set "+otherVIP, 0, "Nothing is missing")
	n3.changesNothing(t, "vip set "+otherVIP)

	t.Log("the old router returns while the hosts run")
	n3.types(t, "vip set "+hosts.VIP+" --yes", 0, "The cluster stays at "+otherVIP)
	c.renumber(t, 77)
	n3.waitPrints(t, "relevo vip status -o json", "vip-write")
	n4.waitPrints(t, "grep -F "+hosts.VIP+" /etc/systemd/system/k3s-agent.service.env", hosts.VIP)
	c.waitNodesRenew(c.nodes, time.Now())
	n3.waitPrints(t, "relevo vip status", "Done in")
	c.checkNoAddress(t, c.nodes, "10.78.0.")
	if nodes := c.kubeDo(t, "GET", "/api/v1/nodes", ""); strings.Contains(nodes, `"10.78.0.`) {
		t.Errorf("a Node has an old address: %s", nodes)
	}
	if hosts.RealK3s() != "" {
		c.runPod(t, n4, "timeout 5 nslookup kubernetes.default.svc.cluster.local")
	}
	c.waitNoProblems()
	n3.types(t, "switchover", 0)
	c.waitNodesRenew(c.nodes, time.Now())
}

// checkNoAddress checks that neither the interfaces nor the settings of k3s have an address with a prefix.
func (c *cluster) checkNoAddress(t *testing.T, nodes []*node, prefix string) {
	t.Helper()
	const places = "ip -4 address; cat /etc/rancher/k3s/config.yaml /etc/rancher/k3s/server.yaml /etc/systemd/system/k3s*.env " + hosts.K3sDir + "/agent/etc/*.json"
	for _, n := range nodes {
		if left := n.must(t, "{ "+places+"; } 2>/dev/null | grep -F "+prefix+" | grep -vF "+hosts.SwitchIP+" || true"); left != "" {
			t.Errorf("%s still has %s", n.Name, left)
		}
	}
}

// TestRenumberKubeadm moves kubeadm to another subnet, and follows the advice.
func TestRenumberKubeadm(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{ttl: longLease, kubeadm: true})
	c.waitEnrolled()
	n4 := c.nodes[3]
	c.renumber(t, 78)
	for _, n := range c.nodes {
		n.waitPrints(t, "relevo status -o json | tr -d ' \n' | grep vip-outside | grep -v board-", `"have_quorum":true`)
	}
	n4.types(t, "vip set "+otherVIP+" --dry-run", 0, "kubelet.conf", "relevo kubernetes endpoint move")
	n4.runsJob(t, "vip set "+otherVIP+" --yes", func() {})
	master, standbys := c.roles()
	master.types(t, "kubernetes endpoint move --yes", 0)
	n4.types(t, "switchover "+standbys[0].Name, 0)
	c.waitAPI(n4, otherVIP)
	for _, n := range c.nodes[:3] {
		n.waitPrints(t, "ss -Htnp state established dport 6443", `"kubelet"`)
	}
	n4.types(t, "vip set "+otherVIP, 0, "Nothing is missing")
}

// TestRenumberRestore restores a backup on a new host in another subnet.
func TestRenumberRestore(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]options{"units": {}, "k3s": {k3s: k3sVersion}} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, o)
			c.waitEnrolled()
			n4 := c.nodes[3]
			file := n4.must(t, "mkdir /root/saved; relevo backup /root/saved >&2 || true; ls /root/saved/*Z.tar.gz")
			ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(c.nodes[:3]...)...))
			n5 := c.bareBoard(t, o, "n5")
			(&cluster{nodes: []*node{n4, n5}}).renumber(t, 78)
			restore := "init --yes --restore " + carry(t, n4, strings.TrimSpace(file), n5)
			n5.types(t, restore, 1, "in 10.78.0.0/24 with --vip")
			n5.types(t, restore+" --vip "+otherVIP, 0, "relevo vip set "+otherVIP)
			ok(t, n4.WriteFile(stepContext(t), "/root/ca.crt", c.kube.CA, 0o600))
			n4.must(t, "curl -sS --max-time 20 --cacert /root/ca.crt https://"+otherVIP+":6443/readyz")
			n5.waitPrints(t, "relevo status", "n4 may still use the old address")
			n5.repeat(t, "vip set --yes "+otherVIP, refusals{"n4: left out", "may lead a job"}, whileArbiterChanges, whileMasterChanges)
			n5.waitPrints(t, "test ! -e /var/lib/relevo/vip.json && echo finished", "finished")
		})
	}
}
