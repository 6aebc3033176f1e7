//go:build e2e

package e2e

import (
	"regexp"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
	"relevo.dev/relevo/test/hosts"
)

// TestDeploy goes from `apt install` to a master that is killed and replaced: three boards on the page and from a
// download, a fourth by command and from a stick.
func TestDeploy(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{}, "n4")
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer)
	c.found(t, n2, n3)
	c.deployOnPage(t, n2)
	if len(c.sent) != 1 || c.sent[n2.IP.String()] == 0 {
		t.Errorf("want one download, by n2: %v", c.sent)
	}
	for _, n := range c.nodes[:3] {
		n.must(t, `cd /usr/local/bin; test -x k3s-killall.sh -a -x k3s-uninstall.sh -a -x k3s-agent-uninstall.sh -a "$(readlink crictl)" = k3s
			test -e /var/lib/rancher/k3s/agent/images/.cache.json -a ! -e /var/lib/relevo/k3s
			test "$(stat -c %a /etc/systemd/system/k3s-agent.service.env)" = 600; grep -q servicelb /etc/rancher/k3s/server.yaml`)
	}
	if audit := n1.must(t, "relevo history --audit"); !regexp.MustCompile(`tablet.*step program +n3`).MatchString(audit) {
		t.Errorf("the audit lacks a step:\n%s", audit)
	}

	t.Log("a fourth board, which has to restart")
	n3.must(t, "useradd -m ann; env $(cat /etc/environment) relevo deploy k3s --download-to /home/ann/stick --arch amd64")
	c.serve(nil, 0)
	n4.must(t, "relevo join "+c.token)
	n3.fails(t, "setpriv --reuid ann --regid relevo --clear-groups relevo deploy k3s --dry-run", "needs the role admin")
	said := n3.typeManual(t, []string{"cd /home/ann; SUDO_USER=ann relevo deploy k3s --from stick || test $? = 3"}) // a busy machine may cause a warning
	c.waitNoProblems()
	if !regexp.MustCompile(`n4\S* +worker`).MatchString(said) || !strings.Contains(said, "n1 is master in term 3, 2 standbys ready") {
		t.Error("n4 is no worker, or the cluster is not as it was")
	}
	n4.must(t, "grep -q 'rootwait cgroup_memory=1 cgroup_enable=memory$' /boot/firmware/cmdline.txt; grep -q 'rootwait$' /boot/firmware/cmdline.txt.before-relevo")
	n3.must(t, `test "$(stat -c '%U %a' /home/ann/.kube/config)" = 'ann 600'; grep -q 'server: https://`+hosts.VIP+`:6443' /home/ann/.kube/config`)
	before := n1.must(t, changedFiles) + n4.must(t, changedFiles)
	n4.types(t, "deploy k3s", 0, "Nothing is missing.", "/root/.kube/config is a kubeconfig")
	n4.changesNothing(t, "deploy k3s")
	if after := n1.must(t, changedFiles) + n4.must(t, changedFiles); after != before {
		t.Errorf("the second run has changed\n%s\nto\n%s", before, after)
	}

	t.Log("the master is killed")
	var err error
	c.kube, err = n4.Kubeconfig(stepContext(t), "/root/.kube/config")
	ok(t, err)
	w := c.startWriter(n4, "deployed")
	w.waitFor(t, 20, time.Minute)
	c.waitProtected(2)
	const shims = "grep -ls ^containerd-shim /proc/[0-9]*/comm || true"
	pods := n2.must(t, shims) + n3.must(t, shims)
	cut := c.powerOff(n1)
	c.waitK3sServer(c.node(c.waitMasterSeenBy(2*time.Minute, n4, 4)))
	w.waitFor(t, 20, time.Minute)
	w.end()
	checkLoss(t, c.check(w, n4), cut)
	c.waitNodesRenew(c.nodes[1:], time.Now())
	if now := n2.must(t, shims) + n3.must(t, shims); now != pods {
		t.Errorf("pods did not outlive the change of the master: %s, and before %s", now, pods)
	}

	t.Log("the worker is taken back")
	n4.must(t, "mkdir -p /var/lib/rancher/k3s/storage/pvc-1_default_photos")
	n2.types(t, "deploy undo n4", 1, "the volume /var/lib/rancher/k3s/storage/pvc-1_default_photos", "nothing was changed")
	n2.types(t, "deploy undo n4 --yes", 0, "Done in")
	n2.changesNothing(t, "deploy undo n4")
	n4.checkNoK3s(t)
	if _, err := c.dynamicClient(hosts.VIP, n4, 5*time.Second).Resource(schema.GroupVersionResource{Version: "v1", Resource: "nodes"}).Get(within(t, 10*time.Second), "n4", metav1.GetOptions{}); err == nil {
		t.Error("its Node is still there")
	}
}

func (n *node) checkNoK3s(t *testing.T) {
	t.Helper()
	n.must(t, "test ! -e /etc/rancher/k3s.before-undo/k3s.yaml")
	if left := n.must(t, `set +e; ls -d /usr/local/bin/k3s* /usr/local/bin/crictl /etc/systemd/system/k3s* /etc/systemd/system/*.wants/k3s* /etc/rancher/k3s /var/lib/rancher/k3s /srv/k3s \
		/var/lib/relevo/deploy.json /var/lib/relevo/replica 2>/dev/null; grep -s '^candidate' /etc/relevo/relevo.yaml; grep -ls '^containerd-shim\|^k3s\|^kine' /proc/[0-9]*/comm
		systemctl --failed --plain --no-legend | grep k3s; true`); left != "" {
		t.Errorf("%s still has:\n%s", n.Name, left)
	}
}

// openPage installs the page on a board, and logs an admin in.
func (c *bareCluster) openPage(t *testing.T, n *node) *browser.Browser {
	c.installPackage(n, "relevo-web")
	link := regexp.MustCompile(`https://\S+`).FindString(n.must(t, "relevo web login tablet --role admin"))
	b := browser.Start(t, browser.Options{Hosts: []string{n.IP.String()}, CA: []byte(n.must(t, "curl -sSfk https://127.0.0.1:7443/ca.crt")), In: c.lab.Do})
	b.Open(link)
	return b
}

// openService opens the line of a service, which has its buttons.
func openService(b *browser.Browser, title string) {
	b.Press("Services")
	b.Wait("[...document.querySelectorAll('.head button')].some(e => e.textContent == '" + title + "')")
	b.Press(title)
	b.Wait("document.querySelector('.head [aria-expanded=true]')")
}

func (c *bareCluster) deployOnPage(t *testing.T, n *node) *browser.Browser {
	b := c.openPage(t, n)
	b.See("sudo relevo deploy k3s")
	b.Press("Deploy k3s")
	b.See("k3s " + c.version)
	b.See("Virtual IP 10.77.0.250")
	b.See("Networks: pods 10.42.0.0/16, services 10.43.0.0/16")
	b.Press("Other choices")
	b.Type("Virtual IP: an unused address", hosts.VIP)
	b.Press("Install")
	b.See("Virtual IP " + hosts.VIP)
	b.Inspect("deploy-plan")
	b.Press("Install")
	b.See("A deployment is running")
	c.nodes[0].types(t, "deploy k3s --yes", 1, "tablet from", "has begun a deploy, which still runs")
	b.Inspect("deploy-progress")
	j := n.waitJob(t)
	t.Logf("three bare boards to a protected API, with two switchovers: %.0f s", j.Ended.Sub(j.Started).Seconds())
	if j.State != api.JobDone {
		t.Fatal(j.Error)
	}
	b.See("The deployment ended")
	b.See("n1 is the master;")
	b.Inspect("deploy-done")
	return b
}
