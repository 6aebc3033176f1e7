//go:build e2e

package e2e

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const atVIP = " --vip " + hosts.VIP

// TestDeployFaults meets each fault on the way to one cluster.
func TestDeployFaults(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, strings.Replace(ofServer, "coredns, ", "", 1))
	c.found(t, n2, n3, n4)
	const deploy = "deploy k3s --yes" + atVIP
	untouched := func() {
		t.Helper()
		for _, n := range c.nodes {
			n.must(t, "test ! -e /usr/local/bin/k3s -a ! -e /etc/systemd/system/k3s-agent.service")
		}
	}

	t.Log("a wrong checksum")
	files := maps.Clone(c.good)
	files["k3s"] = append([]byte{0}, files["k3s"][1:]...)
	c.serve(files, 0)
	n1.types(t, deploy, 1, "its checksum is not the one of the release")
	n4.types(t, "deploy status", 3, "Failed: n1, step download")

	t.Log("files for another architecture")
	c.serve(map[string][]byte{"k3s-arm64": nil}, 0)
	n1.types(t, deploy, 1, "has no sha256sum-amd64.txt, which hosts with amd64 need")
	files["k3s"] = []byte("\x7fELF\x02\x01\x01" + strings.Repeat("\x00", 9) + "\x02\x00\xb7\x00" + strings.Repeat("\x00", 100))
	c.serve(hosts.WithSums(files), 0)
	n1.types(t, deploy, 1, "k3s does not run on this x86_64")
	n2.waitPrints(t, "relevo status", "n2 has not finished its part in the deployment of k3s")
	untouched()

	t.Log("a download that breaks, and a full disk")
	c.serve(c.good, 3)
	n3.must(t, "rm -rf /var/lib/relevo/k3s/*; mount -t tmpfs -o size=1m full /var/lib/relevo/k3s")
	n1.types(t, deploy, 1, "n3, step fetch", "MB free, and", "make room there")
	n3.must(t, "umount /var/lib/relevo/k3s")
	untouched()

	t.Log("a board that vanishes")
	begin := func(n *node, args string) {
		n.must(t, "systemd-run --quiet --collect relevo "+args)
	}
	old, err := n2.job(t.Context())
	ok(t, err)
	begin(n1, deploy)
	c.waitStep(t, n2, old.ID, "", "")
	ok(t, n3.PowerCut(stepContext(t)))
	if j := n1.waitJob(t); !strings.Contains(j.Error, "n3, step") || !strings.Contains(j.Error, "it does not answer: check its power") {
		t.Fatalf("the job ends with %q", j.Error)
	}
	n2.types(t, deploy, 1, "n3 may have a Kubernetes already")
	ok(t, n3.Boot(stepContext(t)))
	n1.waitPrints(t, "relevo members | grep n3", "alive")

	t.Log("two people at once, and a power cut in each step")
	old, err = n2.job(t.Context())
	ok(t, err)
	for _, n := range []*node{n1, n2} {
		n.must(t, "systemd-run --quiet --collect --unit deploy relevo "+deploy)
	}
	j := c.waitStep(t, n4, old.ID, "", "")
	second := map[string]*node{"n1": n2, "n2": n1}[j.Leader]
	second.waitPrints(t, "journalctl -u deploy", "nothing was begun")
	c.cutEachStep(t, j)
	if j = c.node(j.Leader).waitJob(t); j.State != api.JobDone {
		t.Logf("the next run goes on after: %s", j.Error)
		n1.types(t, deploy, 0, "Done in")
	}
	c.waitReady(2*time.Minute, "", 0)
	n3.types(t, "deploy k3s", 0, "Nothing is missing.")
}

// TestDeployCrashLoop gives first the server and then an agent a setting with which k3s exits.
func TestDeployCrashLoop(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{})
	n1, n2 := c.nodes[0], c.nodes[1]
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer+"cluster-cidr: 10.42.0.0\n")
	c.found(t, n2)
	const deploy = "deploy k3s --yes --worker n2" + atVIP
	n1.types(t, deploy, 1, "n1, step start", "k3s.service exits at each start: invalid cluster-cidr 10.42.0.0")
	if hosts.RealK3s() != "" && !hosts.HasCgroupV2() { // its kubelet fails after the API has started
		n1.must(t, "sed -i s/fail-cgroupv1=false/fail-cgroupv1=true/ /etc/rancher/k3s/config.yaml; sed -i /cluster-cidr/d /etc/rancher/k3s/server.yaml")
		n1.types(t, deploy, 1, "exits at each start", "cgroup v1")
		n1.must(t, "sed -i s/fail-cgroupv1=true/fail-cgroupv1=false/ /etc/rancher/k3s/config.yaml")
	}
	n1.must(t, "sed -i /cluster-cidr/d /etc/rancher/k3s/server.yaml")
	n2.k3sSettings(t, "nonsense: true\n")
	n1.types(t, deploy, 1, "n2, step join", "k3s-agent.service exits at each start: flag provided but not defined: -nonsense")
	n2.must(t, "sed -i /nonsense/d /etc/rancher/k3s/config.yaml")
	n1.runsJob(t, deploy, func() {})
}

// TestDeployUndo takes all boards back, and deploys anew.
func TestDeployUndo(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{})
	n1, n2, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer+"tls-san: [kube.home.example]\nwrite-kubeconfig-mode: \"0644\"\nhttps-listen-port: 7000\ndata-dir: /srv/k3s\n")
	// Only pods need what ConfigureK3s puts there, and it would hide what a deployment leaves in the default directory.
	const removeDefaultDir = "rm -rf " + hosts.K3sDir
	c.each(t, removeDefaultDir)
	c.found(t, c.nodes[1:]...)
	const deploy = "deploy k3s --yes" + atVIP
	n4.types(t, deploy+" --no-switchover", 0, "n4 worker")
	t.Log("a standby is removed with k3s's scripts, and installed again")
	if out := n2.must(t, "k3s-uninstall.sh; k3s-agent-uninstall.sh"); !strings.Contains(out, "relevo deploy undo") {
		t.Errorf("the scripts do not tell of relevo's copy: %s", out)
	}
	ok(t, n2.ConfigureK3s(t.Context()))
	n2.must(t, removeDefaultDir)
	n4.types(t, deploy, 0, "n2 standby yes", "n1 is master in term 3, 2 standbys ready")
	n2.must(t, "cd /etc/rancher/k3s; grep -q kube.home.example server.yaml; grep -q 0644 server.yaml; grep -q /srv/k3s config.yaml")
	master := c.waitMaster(time.Minute, "", 0).Master.Node
	n4.types(t, "deploy undo --yes "+master, 1, "is the master: move that with")
	for _, n := range slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n.Name == master }) {
		n.types(t, "deploy undo --yes "+n.Name, 0, "Done in")
		n.checkNoK3s(t)
	}
	// The unit fails when it stops, as that of a busy k3s does.
	c.node(master).must(t, `cd /run/systemd/system; mkdir -p k3s.service.d; printf '[Service]\nExecStopPost=/bin/false\n' >k3s.service.d/fail.conf; systemctl daemon-reload`)
	n4.types(t, "deploy undo --yes "+master, 0, "the cluster itself, with all its objects and keys")
	c.node(master).checkNoK3s(t)
	n2.must(t, "cd /etc/rancher/k3s.before-undo; grep -q kube.home.example server.yaml; grep -q /srv/k3s config.yaml")
	for _, n := range c.nodes {
		ok(t, n.ConfigureK3s(t.Context()))
	}
	n4.waitPrints(t, "relevo status", "is no candidate any more")
	n2.k3sSettings(t, ofServer)
	n4.types(t, deploy+" --master n2 --standby N3 --voter n4,n1", 0, "n2 is master in term", "1 standby ready")
	n1.types(t, "deploy k3s", 0, "n4 voter no as asked in an earlier run", "Nothing is missing.")

	t.Log("once more, on the board that has kept the term")
	n2.types(t, "deploy undo --yes n3", 0)
	n2.types(t, "deploy undo --yes n2", 0)
	ok(t, n2.ConfigureK3s(t.Context()))
	ok(t, c.node("n3").ConfigureK3s(t.Context()))
	n2.k3sSettings(t, ofServer)
	n2.types(t, deploy, 0, "n2 is master in term", "1 standby ready")
}

// waitStep waits until a job after another one has begun a step; "" = any.
func (c *bareCluster) waitStep(t *testing.T, on *node, after, node, name string) (j *api.Job) {
	t.Helper()
	ctx := within(t, 10*time.Minute)
	for {
		var err error
		if j, err = on.job(ctx); err == nil && j.ID != after && (j.State != api.JobRunning || slices.ContainsFunc(j.Steps, func(s api.JobStep) bool {
			return s.State != api.JobPlanned && (name == "" || s.Node == node && s.Name == name)
		})) {
			return j
		}
		select { // hosts.Until would miss the short ones
		case <-ctx.Done():
			t.Fatalf("waited for the step %s of %s: %+v, %v", name, node, j, err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// cutEachStep cuts the power of the master and of one standby in each of their steps. One of them leads the job.
func (c *bareCluster) cutEachStep(t *testing.T, j *api.Job) {
	for _, s := range j.Steps {
		if s.Node != "n1" && s.Node != "n2" || s.Name == "status" {
			continue
		}
		now := c.waitStep(t, c.node(j.Leader), "", s.Node, s.Name)
		i := slices.IndexFunc(now.Steps, func(o api.JobStep) bool { return o.Node == s.Node && o.Name == s.Name })
		if now.Steps[i].State != api.JobRunning {
			t.Logf("%s: %s was not met", s.Node, s.Name)
			continue
		}
		t.Logf("%s: power cut in %s", s.Node, s.Name)
		n := c.node(s.Node)
		ok(t, n.PowerCut(stepContext(t)))
		ok(t, n.Boot(within(t, 2*time.Minute)))
	}
}

// TestDeployAdopted gives standbys to a k3s that its installer has set up, with settings in three places. n4 is an
// agent of another cluster.
func TestDeployAdopted(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	ok(t, c.lab.BringK3s(within(t, 5*time.Minute), k3sVersion, c.hostsOf(c.nodes...)...))
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer+"agent-token: for-the-agents\n")
	n1.must(t, "sed -i '1i # our kitchen' /etc/rancher/k3s/config.yaml") // further down, a comment moves with its key
	ok(t, n1.AddK3sPods(t.Context()))
	const install = "curl -sfL https://get.k3s.io | INSTALL_K3S_SKIP_DOWNLOAD=true "
	n1.must(t, install+"sh -s - --node-label=room=kitchen")
	url, token := fmt.Sprintf("https://%s:6443", n1.IP), n1.must(t, "cat "+hosts.K3sDir+"/server/agent-token")
	n2.must(t, install+"K3S_URL="+url+" K3S_TOKEN="+token+" sh -s - --node-name=hall")
	n3.k3sSettings(t, "server: "+url+"\ntoken: "+token+"\n")
	n3.must(t, install+"sh -s - agent")
	n4.must(t, install+"INSTALL_K3S_SKIP_START=true K3S_URL=https://10.77.0.99:6443 K3S_TOKEN=x sh -")
	for _, n := range []*node{n2, n3} {
		n.waitPrints(t, "ls "+hosts.K3sDir+"/agent", "server-ca.crt")
	}
	var err error
	c.kube, err = n1.K3sAdmin(stepContext(t))
	ok(t, err)
	pods, foreign := c.podPIDs(n2), n4.must(t, "cat /etc/systemd/system/k3s*; ls -l /usr/local/bin")
	c.serve(nil, 0)

	said := n1.typeManual(t, manualLines(t, "k3s.md", "k3s")[:1], "sudo relevo init", "sudo relevo init"+atVIP)
	for _, n := range c.nodes[1:] {
		n.must(t, "relevo join "+joinLine.FindStringSubmatch(said)[1])
	}
	said = n1.types(t, "deploy k3s --yes", 0, "n4 voter no it is an agent of another k3s cluster", "its k3s restarts for the virtual IP")
	if want := verdictOK("n1") + " in term 3, 2 standbys ready"; !strings.Contains(strings.Join(strings.Fields(overlookSlowAPI(said)), " "), want) {
		t.Fatalf("it does not say %q", want)
	}
	if c.podPIDs(n2) != pods || n4.must(t, "cat /etc/systemd/system/k3s*; ls -l /usr/local/bin") != foreign {
		t.Error("pods were restarted, or the other cluster's agent was changed")
	}
	n1.must(t, "grep -q room=kitchen /etc/systemd/system/k3s-agent.service; grep -q 'our kitchen' /etc/rancher/k3s/config.yaml")
	n2.must(t, "grep -q node-name=hall /etc/systemd/system/k3s.service; grep -q hall /etc/relevo/relevo.yaml")
	n1.must(t, "relevo switchover n3")
	c.waitNodesRenew([]*node{n1, n3}, time.Now())
	n1.types(t, "deploy k3s", 0, "Nothing is missing.")

	t.Log("a standby is taken back, and stays the worker that it was")
	n1.types(t, "deploy undo n2 --yes", 0, "its k3s was there before, and stays", "its replica of the cluster's data and keys")
	n2.must(t, "systemctl is-enabled k3s-agent; test ! -e /etc/systemd/system/k3s.service -a ! -e "+hosts.K3sDir+"/server")
	if c.waitK3sAgent(n2); c.podPIDs(n2) != pods {
		t.Error("its pods were restarted")
	}
	n1.types(t, "deploy undo n4 --yes", 0, "nothing to take back", "Nothing was changed.")

	t.Log("the other cluster's agent is removed, and the board joins this one")
	n4.must(t, "systemctl disable k3s-agent; rm /etc/systemd/system/k3s-agent.service*; systemctl daemon-reload")
	n1.types(t, "deploy k3s --yes --worker n2 --standby n4 --no-switchover", 0, "n4 standby yes", "2 standbys ready")
}
