//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestShortWalk is the shortest way through a deployment, an application, a protected namespace, an update, the web UI,
// a failover with its message, a new virtual IP, a poweroff, a recovery and a restore. A feature that is unplugged fails here.
// The hosts have a route into k3s's default networks.
func TestShortWalk(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{Apps: true})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	c.nodes = c.nodes[:3]
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer)
	c.each(t, "ip route add unreachable 10.42.0.0/15")
	c.found(t, n2, n3)

	const deploy = "deploy k3s --no-switchover --voter n3" + atVIP
	n3.types(t, deploy+" --dry-run", 0, "Networks pods 10.52.0.0/16, services 10.53.0.0/16", "overlaps the network 10.42.0.0/15")
	n3.runsJob(t, deploy+" --yes", func() {})
	n2.must(t, "grep -q 'service-cidr.*10.53.0.0/16' /etc/rancher/k3s/server.yaml")
	n1.waitPrints(t, "nft list table inet relevo_gate", "6444")

	c.createWiki(t, n1, false)
	n3.putNotes(t, "notes")
	guest := c.visitor("guest", n3.installs(t, "notes --on n1 --copy-on n2")[0])
	n3.types(t, "app log notes", 0, "listening on 8080")
	n1.writeNote(t, "first")
	n3.types(t, "app move notes -y", 0, "runs on n2")
	guest.reads(t, "first", "first")
	c.protectAndMoveWiki(t, n3, n1, n2)

	publishDoor(t, c.installDoor(t), 2, "[ $(hostname) != n1 ] || run-parts /etc/kernel/postinst.d")
	boot := n1.must(t, bootID)
	n3.runsJob(t, "update --apply -y", func() {})
	c.haveDoor(t, "2 2 2")
	if n1.must(t, bootID) == boot {
		t.Error("n1 has not rebooted for its new kernel")
	}
	c.waitK3sServer(n2)
	n3.waitPrints(t, "curl -sS --max-time 5 -u guest:"+guest.password+" "+notesURL+"first", "first")
	n1.checkImports(t, 1)
	n2.checkImports(t, 1)

	c.loseMaster(t, n3, n2, n1)
	n3.types(t, "vip set "+nextVIP+" --yes", 0, "Done in")
	n1.checkWikiAt(t, nextVIP)
	c.startAlone(t, n3, n1, n2)
	n2.checkWikiAt(t, nextVIP)
	c.restoreOn(t, n2, n4)
}

// checkImports checks how often k3s has imported an image archive on a host.
func (n *node) checkImports(t *testing.T, want int) {
	t.Helper()
	journal, err := n.Journal(within(t, time.Minute), hosts.K3sUnit, hosts.K3sAgentUnit)
	ok(t, err)
	if got := strings.Count(journal, "Importing images from"); got != want {
		t.Errorf("%s has imported its images %d times, want %d", n.Name, got, want)
	}
}

// TestMainJob types the four lines of the README, installs Gitea, cuts the master's power and upgrades k3s. It is meant for
// RELEVO_K3S and RELEVO_K3S_NEXT. The stand-in has neither flannel nor CoreDNS.
func TestMainJob(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{Apps: true})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	servers := c.nodes[:3]
	_, ofServer := hosts.K3sHere()
	if hosts.RealK3s() != "" {
		ofServer = strings.Replace(ofServer, "coredns, ", "", 1)
	}
	n1.k3sSettings(t, ofServer)
	c.found(t, n2, n3, n4)
	n4.runsJob(t, "deploy k3s --yes --voter n4"+atVIP, func() {})
	var err error
	c.kube, err = n1.K3sAdmin(within(t, 10*time.Second))
	ok(t, err)
	c.waitNoProblems()

	t.Log("Gitea, and a pod on another host that finds it by name")
	c.installPackage(n4, "relevo-apps")
	login := n4.installs(t, "gitea --on n2 --copy-on n3")
	owner := c.visitor(login[0], login[1])
	ok(t, owner.giteaCreate(t.Context(), "thesis"))
	works := func() {
		t.Helper()
		ok(t, hosts.Until(within(t, 3*time.Minute), "Gitea to have the repository", func(ctx context.Context) error {
			names, err := owner.giteaRepositories(ctx)
			if err == nil && !slices.Equal(names, []string{"thesis"}) {
				t.Fatalf("Gitea has %q", names)
			}
			return err
		}))
		if hosts.RealK3s() != "" {
			c.runPod(t, n3, "timeout 5 wget -O- http://gitea.app-gitea.svc.cluster.local:3000/api/healthz")
		}
	}
	works()
	const giteaPID = "pgrep --oldest --exact gitea"
	pid := n2.must(t, giteaPID)

	t.Log("the power of the master is cut")
	term := c.waitMaster(time.Minute, "n1", 0).Term
	ws := writers{c.startWriter(n4, "public"), c.startWriterWith("inner", 20*time.Millisecond, creator(c.innerClient(n1)))}
	ws[1].waitFor(t, 50, time.Minute)
	c.waitProtected(2)
	before := ws[0].newest()
	cut := c.powerOff(n1)
	ws[1].end()
	c.waitMasterSeenBy(2*time.Minute, n4, term+1)
	ws[0].waitFor(t, 20, time.Minute)
	t.Logf("the first write after %.1f s", ws.firstSince(before.rv+jump).Sub(cut).Seconds())
	c.checkNoLoss(ws.check(c.cluster, n4))
	works()
	ok(t, n1.Boot(within(t, time.Minute)))
	c.waitStandby(3*time.Minute, "n1")
	c.waitNodesRenew(servers, time.Now())
	for _, n := range servers {
		n.checkImports(t, 1)
	}

	t.Log("k3s is upgraded")
	n3.must(t, "cd "+hosts.K3sDir+"/agent/images; rm .cache.json") // as on a host that was installed by hand
	c.publishK3s(t, 1)
	n4.runsJob(t, "upgrade k3s -y --no-backup", func() {})
	(&cluster{nodes: servers}).runK3sOf(t, c.version)
	works()
	if now := n2.must(t, giteaPID); now != pid {
		t.Errorf("Gitea has not outlived the failover and the upgrade: its process is %s, and was %s", now, pid)
	}
	const releases = "find " + hosts.K3sDir + "/data -path '*/bin/k3s' | wc -l"
	n2.waitPrints(t, releases, "2") // its pods need the old one

	t.Log("the old release goes with its last pod")
	n4.runsJob(t, "reboot n2 -y", func() {})
	n2.waitPrints(t, releases, "1")
	works()
	for _, n := range servers {
		n.checkImports(t, 2)
		if files := strings.Fields(n.must(t, "ls -A "+hosts.K3sDir+"/agent/images")); !slices.Equal(files, []string{".cache.json", "k3s-airgap-images-amd64.tar"}) {
			t.Errorf("the images of %s are %q", n.Name, files)
		}
	}
	var expected []string
	if hosts.RealK3s() == "" { // Every release of the stand-in starts the same API server.
		expected = []string{"a failover to this host is an upgrade"}
	}
	c.waitNoProblems(expected...)
}

// runPod starts a pod on a host, and waits until a command has succeeded in it.
func (c *cluster) runPod(t *testing.T, on *node, command string) {
	t.Helper()
	const pods = "/api/v1/namespaces/default/pods"
	name := fmt.Sprint("probe-", time.Now().UnixNano())
	c.kubeDo(t, http.MethodPost, pods, fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {"restartPolicy": "Never", "nodeSelector": {"kubernetes.io/hostname": %q},
		"containers": [{"name": "probe", "image": %q, "command": ["sh", "-c", %q]}]}}`, name, on.Name, hosts.Busybox, "until "+command+"; do sleep 1; done"))
	ok(t, hosts.Until(within(t, 3*time.Minute), "a pod to run "+command, func(context.Context) error {
		if pod := c.kubeDo(t, http.MethodGet, pods+"/"+name, ""); !strings.Contains(pod, `"phase":"Succeeded"`) {
			return errors.New(pod[strings.LastIndex(pod, `"status":{`):])
		}
		return nil
	}))
	c.kubeDo(t, http.MethodDelete, pods+"/"+name, "")
}
