//go:build e2e && bench

package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

// k3sRace is a real k3s with the services of a [lanLab], and a metrics API. The site is on n3, which never loses power.
type k3sRace struct {
	*lanLab
	onMaster []string     // the Deployments whose only pod is lost with the master
	master   func() *node // waits until the host with the virtual IP can be lost
	reboot   func()       // restarts all hosts in turn
}

// newRelevoRace deploys k3s with relevo, and a lease of that length.
func newRelevoRace(t *testing.T, lease time.Duration) *k3sRace {
	c := bareLANLab(t, debFile(t, version), hosts.Options{})
	c.settings = fmt.Sprintf("lease_ttl: %v\nmax_failovers: 100", lease) // or later failovers would back off
	r := &k3sRace{lanLab: c.deployLAN()}
	r.master = func() *node {
		master := r.waitHealed()
		r.waitSteady(2 * time.Minute)
		return master
	}
	r.reboot = func() { r.nodes[2].runsJob(t, "reboot --all --yes", func() {}) }
	r.prepare()
	return r
}

// newEtcdRace has three servers with embedded etcd, and keepalived, which returns the virtual IP to n1.
func newEtcdRace(t *testing.T) *k3sRace {
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{K3s: true, Apps: true, Ingress: true, Keepalived: true})}
	servers := &race{c: c}
	servers.boot()
	ctx := within(t, 10*time.Minute)
	ok(t, c.lab.BringK3s(ctx, k3sVersion, c.hostsOf(c.nodes...)...))
	n1 := c.nodes[0]
	ofNode, _ := hosts.K3sHere()
	join := "cluster-init: true"
	for i, n := range c.nodes {
		n.k3sSettings(t, fmt.Sprintf("%s%s%s\ntoken: race\nnode-ip: %s\ntls-san: [%s]\n", ofNode, withServiceLB(), join, n.IP, hosts.VIP))
		n.must(t, "curl -sfL https://get.k3s.io | INSTALL_K3S_SKIP_DOWNLOAD=true sh -s - server")
		n.configureKeepalived(t, i)
		n.must(t, "systemctl enable --quiet --now keepalived")
		join = fmt.Sprintf("server: https://%s:%d", n1.IP, hosts.APIPort)
	}
	r := &k3sRace{}
	r.master = func() *node {
		for _, n := range c.nodes {
			n.waitPrints(t, "k3s kubectl get --raw /readyz", "ok")
		}
		servers.waitVirtualIP(n1)
		return n1
	}
	r.reboot = r.drainAndReboot
	r.master()
	r.lanLab = serveLAN(c)
	r.prepare()
	return r
}

// drainAndReboot is the usual procedure by hand.
func (r *k3sRace) drainAndReboot() {
	for _, n := range slices.Backward(r.nodes) {
		n.must(r.t, "k3s kubectl drain --ignore-daemonsets "+n.Name)
		ok(r.t, n.Shutdown(within(r.t, 3*time.Minute)))
		ok(r.t, n.Boot(stepContext(r.t)))
		r.master().must(r.t, "k3s kubectl uncordon "+n.Name)
		r.waitSound()
	}
}

// prepare has each host pull the images, so that all power cuts are alike.
func (r *k3sRace) prepare() {
	r.addMetricsAPI()
	r.onMaster = []string{"traefik", "dns", "metrics"}
	r.place(r.nodes[1], "dns", "metrics")
	r.place(r.nodes[2], "dns", "metrics", "site")
}

// addMetricsAPI stands in for metrics-server, on which the start of an API server waits. It serves only its discovery.
func (r *k3sRace) addMetricsAPI() {
	const (
		path      = "apis/metrics.k8s.io/v1beta1"
		discovery = `{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "metrics.k8s.io/v1beta1", "resources": [{"name": "nodes", "kind": "NodeMetrics", "verbs": ["get"]}]}`
		routes    = `http: {routers: {api: {rule: Path("/` + path + `"), service: api, tls: {}}}, services: {api: {loadBalancer: {servers: [{url: "http://127.0.0.1"}]}}}}`
		mounts    = `"volumeMounts": [{"name": "config", "mountPath": "/config"}]`
	)
	r.create(systemPath+"/configmaps", `{"metadata": {"name": "metrics"}, "data": {"discovery": %q, "routes": %q}}`, discovery, routes)
	r.addWorkload("deployments", "metrics", 1, "", preferring(r.nodes[1])+`"volumes": [{"name": "config", "configMap": {"name": "metrics",
		"items": [{"key": "discovery", "path": "`+path+`"}, {"key": "routes", "path": "routes.yaml"}]}}],
		"containers": [{"name": "files", "image": "`+hosts.Busybox+`", "command": ["httpd", "-f", "-h", "/config"], `+mounts+`},
		{"name": "tls", "image": "`+hosts.Traefik+`", `+mounts+`,
		"args": ["--entrypoints.api.address=:443", "--providers.file.filename=/config/routes.yaml", "--global.checknewversion=false"]}],`)
	r.create(systemPath+"/services", `{"metadata": {"name": "metrics"}, "spec": {"selector": {"k8s-app": "metrics"}, "ports": [{"port": 443}]}}`)
	r.create("/apis/apiregistration.k8s.io/v1/apiservices", `{"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": {"group": "metrics.k8s.io", "version": "v1beta1",
		"service": {"namespace": "kube-system", "name": "metrics"}, "insecureSkipTLSVerify": true, "groupPriorityMinimum": 100, "versionPriority": 100}}`)
}

func (r *k3sRace) patchDeployment(name, format string, args ...any) {
	r.kubeDo(r.t, http.MethodPatch, "/apis/apps/v1/namespaces/kube-system/deployments/"+name, fmt.Sprintf(`{"spec": `+format+`}`, args...))
}

// awaitSpread lets relevo put Traefik on both candidates. It leaves a Deployment with an affinity alone.
func (r *k3sRace) awaitSpread() {
	r.patchDeployment("traefik", `{"template": {"spec": {"affinity": null}}}`)
	r.pods++
	r.onMaster = []string{"dns", "metrics"}
	r.waitPodsReady()
}

// spreadByHand puts Traefik on each server. The DNS pod stays on n3: its loss would take minutes, as without the spread.
func (r *k3sRace) spreadByHand() {
	r.patchDeployment("traefik", `{"replicas": %d, "strategy": {"type": "Recreate", "rollingUpdate": null}, "template": {"spec": {%s "affinity": null}}}`, len(r.nodes), onEachNode("traefik"))
	r.kubeDo(r.t, http.MethodPatch, systemPath+"/services/traefik", `{"spec": {"trafficDistribution": "PreferSameNode"}}`)
	r.pods += len(r.nodes) - 1
	r.onMaster = []string{"metrics"}
	r.waitPodsReady()
}

// place moves the pods of some Deployments to a host, without tying them to it.
func (r *k3sRace) place(on *node, names ...string) {
	stamp := fmt.Sprint(time.Now().UnixNano()) // starts a rollout although the host is the same as before
	for _, name := range names {
		r.patchDeployment(name, `{"template": {"metadata": {"labels": {"placed": %q}}, "spec": {%s}}}`, stamp, strings.TrimSuffix(preferring(on), ","))
	}
	r.waitPods("the pods to move to "+on.Name, func(pods []kube.Pod) error {
		for _, pod := range pods {
			name, _, _ := strings.Cut(pod.Metadata.Name, "-")
			if slices.Contains(names, name) && pod.Spec.NodeName != on.Name {
				return fmt.Errorf("%s is on %q", pod.Metadata.Name, pod.Spec.NodeName)
			}
		}
		return nil
	})
	r.waitPodsReady()
}

// waitSound returns the master when all Nodes serve and take pods.
func (r *k3sRace) waitSound() *node {
	master := r.master()
	r.waitAnswers()
	master.waitPrints(r.t, "k3s kubectl get nodes -o 'jsonpath=<{..taints}>'", "<>")
	r.waitPodsReady()
	return master
}

// begin returns the master when it has its pods, and the cluster is at rest.
func (r *k3sRace) begin() *node {
	master := r.waitSound()
	r.place(master, r.onMaster...)
	master.must(r.t, "k3s kubectl wait --for condition=Available --timeout 100s apiservice/v1beta1.metrics.k8s.io")
	r.outagesAtVIP()
	return master
}

// outagesAtVIP waits until the services have answered there for a quiet period, and returns the outages since its last call.
func (r *k3sRace) outagesAtVIP() hosts.Outages {
	ok(r.t, r.lan.WaitQuiet(within(r.t, 10*time.Minute), hosts.VIP, quietPeriod))
	outages := slices.DeleteFunc(r.lan.Take(), func(o hosts.Outage) bool { return o.Address != hosts.VIP })
	r.t.Logf("%d outages\n%s", len(outages), outages)
	return outages
}

// measure cuts the power of the master several times, and then restarts all hosts.
func (r *k3sRace) measure(cuts int, f *figures) {
	for i := range cuts {
		master := r.begin()
		cut := r.powerOff(master)
		written := (&race{c: r.cluster, client: &node{r.lab.Host("n4")}}).firstWrite(fmt.Sprint("first", i))
		back := map[string]float64{}
		for _, o := range r.outagesAtVIP() {
			back[o.Service] = o.From.Add(o.Length).Sub(cut).Seconds()
		}
		f.write = append(f.write, written.at.Sub(cut).Seconds())
		f.survivor = append(f.survivor, back["HTTP"])
		if slices.Contains(r.onMaster, "dns") {
			f.single = append(f.single, back["DNS"])
		}
		r.t.Logf("power cut of %s at %s: first write %.1f s, HTTP %.1f s, DNS %.1f s", master.Name, cut.Format("15:04:05.0"), f.write[i], back["HTTP"], back["DNS"])
		r.logTimeline(master, cut)
		ok(r.t, master.Boot(stepContext(r.t)))
	}
	r.begin()
	r.reboot()
	r.waitSound()
	var longest time.Duration
	for _, o := range r.outagesAtVIP() {
		longest = max(longest, o.Length)
	}
	f.reboot = sample{longest.Seconds()}
}

// milestones are the lines of the journal that tell where the time of a failover goes.
const milestones = "virtual IP taken|Running kube-apiserver|Serving securely|a host is lost|deleted a pod|creation of a replacement|" +
	"k3s is up and running|Started kubelet|Initializing eviction metric|Started cri-containerd"

func (r *k3sRace) logTimeline(lost *node, cut time.Time) {
	for _, n := range r.nodes {
		if n != lost {
			r.t.Log("\n" + n.must(r.t, fmt.Sprintf(`journalctl -o short-unix --since @%d | awk 'match($0, /%s/) { printf "%%5.1f %%s %%s\n", $1 - %d / 1000, $2, substr($0, RSTART, 60) }'`,
				cut.Unix(), milestones, cut.UnixMilli())))
		}
	}
}
