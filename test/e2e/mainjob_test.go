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

// checkImports checks how often k3s has imported an image archive on a host.
func (n *node) checkImports(t *testing.T, want int) {
	t.Helper()
	journal, err := n.Journal(stepContext(t), hosts.K3sUnit, hosts.K3sAgentUnit)
	ok(t, err)
	if got := strings.Count(journal, "Importing images from"); got != want {
		t.Errorf("%s has imported its images %d times, want %d", n.Name, got, want)
	}
}

// TestMainJob types the four lines of the README, installs Gitea on the page, cuts the master's power, upgrades k3s, and
// loses Gitea's host. It is meant for RELEVO_K3S and RELEVO_K3S_NEXT. The stand-in has neither flannel nor CoreDNS.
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
	n4.startCloudyRing(t, n3)
	n4.runsJob(t, "deploy k3s --yes --voter n4"+atVIP, func() {})
	var err error
	c.kube, err = n1.K3sAdmin(stepContext(t))
	ok(t, err)
	c.waitNoProblems()

	t.Log("Gitea, and a pod on another host that finds it by name")
	c.installPackage(n4, "relevo-apps")
	b := c.openPage(t, n4)
	owner := c.installGiteaOnPage(t, b, n2)
	n4.waitPrints(t, "avahi-browse -rpkt _http._tcp", ";gitea.local;"+hosts.VIP+";30081;")
	n4.waitInRing(t, `"i":"`+hosts.VIP+`","p":"30081"`)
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
	ok(t, n1.Boot(stepContext(t)))
	c.waitStandby(3*time.Minute, "n1")
	c.waitNodesRenew(servers, time.Now())
	for _, n := range servers {
		n.checkImports(t, 1)
	}

	t.Log("k3s is upgraded")
	n1.must(t, "cd "+hosts.K3sDir+"/agent/images; rm .cache.json") // as on a standby that was installed by hand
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

	t.Log("the power of Gitea's host is cut")
	c.loseGiteaOnPage(t, b, n2, works)
	n4.waitPrints(t, "avahi-resolve -4n gitea.local", hosts.VIP)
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
