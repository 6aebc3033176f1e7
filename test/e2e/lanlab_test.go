//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// lanLab is like a stock k3s that began with one Node. Traefik, a site behind an Ingress and a DNS server are on the
// master n1, and each Node forwards the ports 80 and 53 to them. n2 is the standby, and n3 a worker.
type lanLab struct {
	*podLab
	lan *hosts.LANClient // asks at the virtual IP and at each Node
}

func newLANLab(t *testing.T, o hosts.Options) *lanLab {
	l := deployLANLab(t, debFile(t, version), o)
	l.startObserver(l.nodes[:2]...)
	return l
}

// deployLANLab takes any package of relevo. It also enables the named components of a real k3s.
func deployLANLab(t *testing.T, deb string, o hosts.Options, components ...string) *lanLab {
	return bareLANLab(t, deb, o).deployLAN(components...)
}

// bareLANLab has three boards with relevo's package, and the images that the services need.
func bareLANLab(t *testing.T, deb string, o hosts.Options) *bareCluster {
	o.Apps = true
	o.Ingress = true
	c := newBareClusterOf(t, deb, o)
	c.nodes = c.nodes[:3]
	return c
}

// deployLAN deploys k3s, and the services on it.
func (c *bareCluster) deployLAN(components ...string) *lanLab {
	t := c.t
	n1 := c.nodes[0]
	for _, n := range c.nodes {
		if hosts.RealK3s() == "" { // a real one allows it unasked, for ServiceLB
			n.k3sSettings(t, "kubelet-arg: [allowed-unsafe-sysctls=net.ipv4.ip_forward]\n")
		}
	}
	settings := withServiceLB()
	for _, name := range components {
		settings = strings.Replace(settings, name+", ", "", 1)
	}
	n1.k3sSettings(t, settings)
	c.found(t, c.nodes[1:]...)
	n1.runsJob(t, "deploy k3s --yes --no-switchover --master n1 --standby n2 --worker n3"+atVIP, func() {})
	c.endRehearsals(t)
	return serveLAN(c.cluster, components...)
}

// withServiceLB returns the settings of a server.
func withServiceLB() string {
	_, ofServer := hosts.K3sHere()
	return strings.Replace(ofServer, "servicelb, ", "", 1)
}

// serveLAN adds the services and their client to a running k3s.
func serveLAN(c *cluster, components ...string) *lanLab {
	t := c.t
	n1 := c.nodes[0]
	var err error
	c.kube, err = n1.K3sAdmin(stepContext(t))
	ok(t, err)

	// On a test host the scopes of ServiceLB's containers can hold a shutdown up for systemd's 90 s.
	c.each(t, `d=/etc/systemd/system/cri-containerd-.scope.d; mkdir -p $d; printf '[Scope]\nTimeoutStopSec=5\n' >$d/stop.conf; systemctl daemon-reload`)
	l := &lanLab{podLab: &podLab{cluster: c}}
	l.pods = 2 * len(components) // one on each candidate
	l.addTraefik(n1)
	l.addSite(n1)
	l.addDNSServer(n1)
	l.waitPodsReady()
	n1.must(t, "pgrep -x traefik; pgrep -x coredns; pgrep -x httpd")
	addresses := []string{hosts.VIP}
	for _, n := range c.nodes {
		addresses = append(addresses, n.IP.String())
	}
	l.lan = c.lab.StartLANClient(addresses...)
	t.Cleanup(func() { ok(t, l.lan.Stop()) })
	return l
}

const systemPath = "/api/v1/namespaces/kube-system"

func (l *lanLab) create(path, format string, args ...any) string {
	l.t.Helper()
	return l.kubeDo(l.t, http.MethodPost, path, fmt.Sprintf(format, args...))
}

func (l *lanLab) addTraefik(on *node) {
	l.create(systemPath+"/serviceaccounts", `{"metadata": {"name": "traefik"}}`)
	l.create("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", `{"metadata": {"name": "traefik"},
		"roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}, "subjects": [{"kind": "ServiceAccount", "namespace": "kube-system", "name": "traefik"}]}`)
	l.addWorkload("deployments", "traefik", 1, "", preferring(on)+`"serviceAccountName": "traefik", `+traefikContainers("")+",")
	l.addLoadBalancer("traefik", "TCP", 80, 8000)
}

// traefikContainers returns that field of Traefik's pod. more are further fields of the container, each followed by a comma.
func traefikContainers(more string) string {
	return `"containers": [{"name": "traefik", "image": "` + hosts.Traefik + `", ` + more + `
		"args": ["--entrypoints.web.address=:8000", "--entrypoints.websecure.address=:8443", "--entrypoints.websecure.http.tls=true",
			"--providers.kubernetesingress", "--ping", "--global.checknewversion=false"],
		"readinessProbe": {"httpGet": {"path": "/ping", "port": 8080}, "periodSeconds": 2, "timeoutSeconds": 5}}]`
}

func (l *lanLab) addSite(on *node) {
	l.addWorkload("deployments", "site", 1, "", preferring(on))
	l.create(systemPath+"/services", `{"metadata": {"name": "site"}, "spec": {"selector": {"k8s-app": "site"}, "ports": [{"port": 80}]}}`)
	l.create("/apis/networking.k8s.io/v1/namespaces/kube-system/ingresses", `{"metadata": {"name": "site"}, "spec": {"rules": [{"host": %q,
		"http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "site", "port": {"number": 80}}}}]}}]}}`, hosts.SiteName)
}

func (l *lanLab) addDNSServer(on *node) {
	l.create(systemPath+"/configmaps", `{"metadata": {"name": "dns"}, "data": {"Corefile": ".:53 {\nhosts {\n%s %s\n}\n}\n"}}`, hosts.VIP, hosts.SiteName)
	l.addWorkload("deployments", "dns", 1, "", preferring(on)+`"volumes": [{"name": "config", "configMap": {"name": "dns"}}],
		"containers": [{"name": "dns", "image": "`+hosts.DNSServer+`", "args": ["-conf", "/config/Corefile"],
		"volumeMounts": [{"name": "config", "mountPath": "/config"}]}],`)
	l.addLoadBalancer("dns", "UDP", 53, 53)
}

func (l *lanLab) addLoadBalancer(name, protocol string, port, targetPort int) {
	l.addLoadBalancerFor(name, name, protocol, port, targetPort)
}

// addLoadBalancerFor creates a Service of that type. For the stand-in it also does the work of k3s's ServiceLB, once.
func (l *lanLab) addLoadBalancerFor(app, name, protocol string, port, targetPort int) {
	service := l.create(systemPath+"/services", `{"metadata": {"name": %q}, "spec": {"type": "LoadBalancer", "selector": {"k8s-app": %q},
		"ports": [{"protocol": %q, "port": %d, "targetPort": %d}]}}`, name, app, protocol, port, targetPort)
	if hosts.RealK3s() != "" {
		return
	}
	_, rest, _ := strings.Cut(service, `"clusterIP":"`)
	clusterIP, _, _ := strings.Cut(rest, `"`)
	l.create("/apis/apps/v1/namespaces/kube-system/daemonsets", `{"metadata": {"name": %q}, "spec": {"selector": {"matchLabels": {"app": %[1]q}},
		"template": {"metadata": {"labels": {"app": %[1]q}}, "spec": {"automountServiceAccountToken": false,
		"securityContext": {"sysctls": [{"name": "net.ipv4.ip_forward", "value": "1"}]},
		"containers": [{"name": "lb", "image": %[2]q, "securityContext": {"capabilities": {"add": ["NET_ADMIN"]}},
		"ports": [{"protocol": %[3]q, "containerPort": %[4]d, "hostPort": %[4]d}],
		"env": [{"name": "DEST_PROTO", "value": %[3]q}, {"name": "SRC_PORT", "value": "%[4]d"}, {"name": "DEST_PORT", "value": "%[4]d"},
		{"name": "DEST_IPS", "value": %[5]q}]}]}}}}`, "svclb-"+name, hosts.ServiceLB, protocol, port, clusterIP)
}

// waitAnswers waits until the services answer at all addresses but the excused ones.
func (l *lanLab) waitAnswers(excused ...string) {
	l.t.Helper()
	ok(l.t, l.lan.WaitAnswers(within(l.t, 2*time.Minute), excused...))
}

// auditLAN checks that the services answer, and that no outage since the last audit has reached a limit.
// An address is excused if its host was not sound.
func (l *lanLab) auditLAN(limit time.Duration, excused ...string) {
	l.t.Helper()
	l.waitAnswers(excused...)
	ok(l.t, l.takeOutages().Audit(limit, excused...))
}

func (l *lanLab) takeOutages() hosts.Outages {
	l.t.Helper()
	outages := l.lan.Take()
	l.t.Logf("%d outages on the LAN\n%s", len(outages), outages)
	return outages
}

// part runs a subtest, before and after which the cluster and its services are sound.
func (l *lanLab) part(name string, run func(t *testing.T, master *node)) {
	if l.t.Failed() {
		return
	}
	l.run(name, func(t *testing.T) {
		defer l.takeOutages()
		master := l.waitHealed()
		l.waitAnswers()
		l.lan.Take()
		run(t, master)
		l.waitHealed()
		l.waitAnswers()
	})
}
