//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

const (
	webPort  = 30100
	dnsPort  = 30053
	dnsImage = "docker.io/library/coredns:test"
	// A failed replica in four would be hit many times in this period.
	quietPeriod = 10 * time.Second
)

// singlePort is the node port of the single pod that begins on a host.
func singlePort(n *node) int { return webPort + int(n.Name[1]-'0') }

// podLab is a cluster of four Nodes with services in kube-system. n2 and n3 are never switched off.
type podLab struct {
	*cluster
	pods int // that it has asked for
}

// addWorkload creates a workload. spec and podSpec are further fields, each followed by a comma.
func (l *podLab) addWorkload(kind, name string, replicas int, spec, podSpec string) {
	if !strings.Contains(podSpec, `"containers"`) {
		podSpec += fmt.Sprintf(`"containers": [{"name": "web", "image": %q, "command": ["httpd", "-f", "-h", "/etc"]}],`, hosts.Busybox)
	}
	if !strings.Contains(podSpec, `"tolerations"`) {
		podSpec += `"tolerations": [{"key": "CriticalAddonsOnly", "operator": "Exists"}, {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}],`
	}
	l.kubeDo(l.t, http.MethodPost, "/apis/apps/v1/namespaces/kube-system/"+kind, fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {"replicas": %d, %s
		"selector": {"matchLabels": {"k8s-app": %[1]q}}, "template": {"metadata": {"labels": {"k8s-app": %[1]q}},
		"spec": {%[4]s "terminationGracePeriodSeconds": 1}}}}`, name, replicas, spec, podSpec))
	l.pods += replicas
}

func (l *podLab) expose(name, protocol string, port, nodePort int) {
	l.kubeDo(l.t, http.MethodPost, "/api/v1/namespaces/kube-system/services", fmt.Sprintf(`{"metadata": {"name": "%s-lan"}, "spec": {"type": "NodePort",
		"selector": {"k8s-app": %[1]q}, "ports": [{"protocol": %q, "port": %d, "nodePort": %d}]}}`, name, protocol, port, nodePort))
}

func onEachNode(name string) string {
	return fmt.Sprintf(`"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
		"labelSelector": {"matchLabels": {"k8s-app": %q}}}],`, name)
}

func preferring(n *node) string {
	return fmt.Sprintf(`"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100,
		"preference": {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [%q]}]}}]}},`, n.Name)
}

// addCoreDNS runs CoreDNS as the manifests of k3s and kubeadm do, but with one fixed name.
func (l *podLab) addCoreDNS() {
	t := l.t
	binary, err := hosts.CoreDNS(t.Context(), os.Stderr)
	ok(t, err)
	archive := filepath.Join(t.TempDir(), "coredns.tar")
	ok(t, hosts.WriteImage(archive, dnsImage, "coredns", binary))
	for _, n := range l.nodes {
		ok(t, n.CopyIn(t.Context(), archive, "/root/coredns.tar", 0o600))
		n.must(t, "ctr -n k8s.io images import /root/coredns.tar")
	}
	l.kubeDo(t, http.MethodPost, "/api/v1/namespaces/kube-system/configmaps", `{"metadata": {"name": "coredns"},
		"data": {"Corefile": ".:53 {\nready\nhosts {\n10.96.0.1 kubernetes.default.svc.cluster.local\n}\n}\n"}}`)
	l.addWorkload("deployments", "kube-dns", len(l.nodes), "", onEachNode("kube-dns")+`"volumes": [{"name": "config", "configMap": {"name": "coredns"}}],
		"containers": [{"name": "coredns", "image": "`+dnsImage+`", "args": ["-conf", "/config/Corefile"], "volumeMounts": [{"name": "config", "mountPath": "/config"}],
		"readinessProbe": {"httpGet": {"path": "/ready", "port": 8181}, "periodSeconds": 2}}],`)
}

// addServices adds a web server on each Node, and a single one on n1 and on n4.
func (l *podLab) addServices() {
	l.addWorkload("deployments", "web", len(l.nodes), "", onEachNode("web"))
	l.expose("web", "TCP", 80, webPort)
	l.expose("kube-dns", "UDP", 53, dnsPort)
	l.waitPodsReady() // so all Nodes take pods
	for _, n := range []*node{l.node("n1"), l.node("n4")} {
		l.addWorkload("deployments", "single-"+n.Name, 1, "", preferring(n))
		l.expose("single-"+n.Name, "TCP", 80, singlePort(n))
	}
	l.waitPodsReady()
}

// newPodLab has relevo on kubeadm.
func newPodLab(t *testing.T, o options) *podLab {
	o.kubeadm = true
	o.apps = true
	o.pods = true
	o.extra = "max_failovers: 100\n"
	l := &podLab{cluster: newCluster(t, o)}
	l.addCoreDNS()
	l.addServices()
	return l
}

// waitPods returns the pods when they pass a check.
func (l *podLab) waitPods(what string, check func([]kube.Pod) error) (pods []kube.Pod) {
	l.t.Helper()
	client := l.dynamicClient(hosts.VIP, l.lab, 5*time.Second).Resource(schema.GroupVersionResource{Version: "v1", Resource: "pods"})
	ok(l.t, hosts.Until(within(l.t, 3*time.Minute), what, func(ctx context.Context) error {
		list, err := client.List(ctx, metav1.ListOptions{LabelSelector: "k8s-app"})
		if err != nil {
			return err
		}
		text, err := json.Marshal(list.Items)
		if err != nil {
			return err
		}
		pods = nil
		if err := json.Unmarshal(text, &pods); err != nil {
			return err
		}
		return check(pods)
	}))
	return pods
}

func (l *podLab) waitPodsReady() []kube.Pod {
	l.t.Helper()
	return l.waitPods("all pods to be ready", func(pods []kube.Pod) error {
		if i := slices.IndexFunc(pods, func(p kube.Pod) bool { return !p.Ready() }); i >= 0 {
			return fmt.Errorf("%+v", pods[i])
		}
		if len(pods) != l.pods {
			return fmt.Errorf("there are %d pods, want %d", len(pods), l.pods)
		}
		return nil
	})
}

// probe repeats a request, and remembers when the last failed one began.
type probe struct {
	mu                sync.Mutex
	failed, succeeded time.Time
	err               error
	stop              func()
}

// startProbe sends a request with a timeout of a second to n2 and n3 in turn.
func (l *podLab) startProbe(every time.Duration, port int, request func(ctx context.Context, addr string) error) *probe {
	ctx, cancel := context.WithCancel(l.t.Context())
	var wg sync.WaitGroup
	p := &probe{failed: time.Now()}
	p.stop = func() {
		cancel()
		wg.Wait()
	}
	l.t.Cleanup(p.stop)
	wg.Go(func() {
		ticks := time.Tick(every)
		for i := 0; ctx.Err() == nil; i++ {
			<-ticks
			wg.Go(func() { p.try(fmt.Sprintf("%s:%d", l.nodes[1+i%2].IP, port), request) })
		}
	})
	return p
}

func (p *probe) try(addr string, request func(context.Context, string) error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	begin := time.Now()
	err := request(ctx, addr)
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		p.succeeded = begin
	case begin.After(p.failed) && p.succeeded.Sub(p.failed) < quietPeriod: // a later failure is another outage
		p.failed = begin
		p.err = fmt.Errorf("through %s: %w", addr, err)
	}
}

// end waits for a quiet period, and returns when the last failed request began.
func (p *probe) end(t *testing.T, limit time.Duration) time.Time {
	t.Helper()
	ok(t, hosts.Until(within(t, limit), "requests to succeed", func(context.Context) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.succeeded.Sub(p.failed) < quietPeriod {
			return fmt.Errorf("the last failure: %v", p.err)
		}
		return nil
	}))
	p.stop()
	if p.err == nil {
		t.Error("no request failed, so nothing was measured")
	}
	t.Logf("the last failure, at %s: %v", p.failed.Format("15:04:05.0"), p.err)
	return p.failed
}

func (l *podLab) getPage(ctx context.Context, addr string) error {
	_, err := l.visitor("", "").request(ctx, http.MethodGet, "http://"+addr+"/hostname", "")
	return err
}

// resolver returns a DNS client that reuses 32 source ports, so that it meets stale entries of connection tracking.
func (l *podLab) resolver() func(context.Context, string) error {
	const query = "\x00\x01\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x0akubernetes\x07default\x03svc\x07cluster\x05local\x00\x00\x01\x00\x01"
	sockets := map[string]chan net.Conn{}
	for _, n := range l.nodes[1:3] {
		addr := fmt.Sprintf("%s:%d", n.IP, dnsPort)
		sockets[addr] = make(chan net.Conn, 16)
		for range cap(sockets[addr]) {
			conn, err := l.lab.DialContext(l.t.Context(), "udp", addr)
			ok(l.t, err)
			l.t.Cleanup(func() { conn.Close() })
			sockets[addr] <- conn
		}
	}
	return func(ctx context.Context, addr string) error {
		conn := <-sockets[addr]
		defer func() { sockets[addr] <- conn }()
		deadline, _ := ctx.Deadline()
		conn.SetDeadline(deadline)
		if _, err := io.WriteString(conn, query); err != nil {
			return err
		}
		response := make([]byte, 512)
		if _, err := conn.Read(response); err != nil {
			return err
		}
		if answers := response[7]; answers == 0 {
			return errors.New("the response has no address")
		}
		return nil
	}
}

// outage has the seconds from a power cut to the first write, and to the last failed request of each kind.
type outage struct {
	write, web, dns, single float64

	cut         time.Time
	singleProbe *probe
}

// cutPower returns when the replicated services work again. The single pod may still be missing.
func (l *podLab) cutPower(victim *node) *outage {
	t := l.t
	for _, n := range l.nodes[1:3] {
		ok(t, hosts.Until(within(t, time.Minute), "the single pod to answer", func(ctx context.Context) error {
			return l.getPage(ctx, fmt.Sprintf("%s:%d", n.IP, singlePort(victim)))
		}))
	}
	web := l.startProbe(50*time.Millisecond, webPort, l.getPage)
	dns := l.startProbe(50*time.Millisecond, dnsPort, l.resolver())
	o := &outage{singleProbe: l.startProbe(200*time.Millisecond, singlePort(victim), l.getPage)}
	o.cut = l.powerOff(victim)
	ok(t, hosts.Until(within(t, 2*time.Minute), "a write", func(ctx context.Context) error {
		_, err := l.client(l.lab, time.Second).Create(ctx, configMap(fmt.Sprint("first-", time.Now().UnixNano())), metav1.CreateOptions{})
		return err
	}))
	o.write = time.Since(o.cut).Seconds()
	o.web = web.end(t, 3*time.Minute).Sub(o.cut).Seconds()
	o.dns = dns.end(t, 3*time.Minute).Sub(o.cut).Seconds()
	return o
}

func (o *outage) waitSingle(t *testing.T, limit time.Duration) {
	o.single = o.singleProbe.end(t, limit).Sub(o.cut).Seconds()
	t.Logf("after the power cut at %s: first write %.1f s, requests %.1f s, DNS %.1f s, single pod %.1f s", o.cut.Format("15:04:05.0"), o.write, o.web, o.dns, o.single)
}
