//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"relevo.dev/relevo/test/hosts"
)

const systemIngresses = "/apis/networking.k8s.io/v1/namespaces/kube-system/ingresses"

// addNames gives the site more host names, with one Ingress each.
func (l *lanLab) addNames(names ...string) {
	for _, name := range names {
		l.create(systemIngresses, `{"metadata": {"name": %q}, "spec": {"rules": [{"host": "%[1]s.local",
			"http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "site", "port": {"number": 80}}}}]}}]}}`, name)
	}
}

// reportNodeAddresses lists the Nodes in a Service's status as ServiceLB does, which the stand-in for k3s lacks.
func (l *lanLab) reportNodeAddresses(service string) {
	if hosts.RealK3s() != "" {
		return
	}
	var list []string
	for _, n := range l.nodes {
		list = append(list, fmt.Sprintf(`{"ip": "%s", "ipMode": "Proxy"}`, n.IP))
	}
	l.kubeDo(l.t, http.MethodPatch, systemPath+"/services/"+service+"/status", `{"status": {"loadBalancer": {"ingress": [`+strings.Join(list, ",")+`]}}}`)
}

// laptop returns a host outside the cluster, with libnss-mdns and an empty cache.
func (l *lanLab) laptop(t *testing.T) *node {
	n4 := &node{l.lab.Host("n4")}
	n4.must(t, "systemctl reset-failed avahi-daemon; systemctl restart avahi-daemon")
	n4.waitPrints(t, "busctl call org.freedesktop.Avahi / org.freedesktop.Avahi.Server GetState", "i 2") // Only now its name is its own.
	return n4
}

func (n *node) waitResolves(t *testing.T, name string, address any) {
	t.Helper()
	n.waitPrints(t, "getent ahostsv4 "+name+".local", fmt.Sprint(address, " "))
}

// announceNames tries each source of a name, first with avahi-daemon and then without. wiki.local stays.
func (l *lanLab) announceNames(t *testing.T, master *node) {
	laptop, n3 := l.laptop(t), l.nodes[2]
	l.reportNodeAddresses("traefik")
	l.reportNodeAddresses("dns")
	l.addNames("wiki", "wiki.home", "n4")
	l.kubeDo(t, http.MethodPatch, systemPath+"/services/dns", `{"metadata": {"annotations": {"external-mdns.blakecovarrubias.com/hostnames": "photos, notes"}}}`)
	n3.must(t, `mkdir -p /etc/relevo/services.d; echo '{name: Shop, type: _http._tcp, port: 8080, host: shop}' >/etc/relevo/services.d/shop.yaml`)
	for _, name := range []string{"wiki", "photos", "notes"} {
		laptop.waitResolves(t, name, hosts.VIP)
	}
	laptop.waitResolves(t, "shop", n3.IP)
	master.waitPrints(t, "ss -Hlun src 224.0.0.251", ":5353") // The unit's sandbox allows the socket for negative answers.
	laptop.waitPrints(t, "curl -sf -m 5 http://wiki.local/passwd", "root:")
	laptop.waitPrints(t, "timeout 10 avahi-browse -rpt _http._tcp", ";wiki.local;"+hosts.VIP+";80;")
	for _, want := range []string{"http://wiki.local/", "notes.local:53", "http://shop.local:8080/", "several labels", "another device has the name n4.local"} {
		n3.waitPrints(t, `relevo services | tr -s ' \n' ' '`, want)
	}
	laptop.waitResolves(t, "n4", laptop.IP)
	l.kubeDo(t, http.MethodDelete, systemIngresses+"/n4", "")
	n3.must(t, "rm /etc/relevo/services.d/shop.yaml")

	candidates := l.nodes[:2]
	for _, n := range candidates {
		n.must(t, "systemctl stop avahi-daemon.socket avahi-daemon")
	}
	l.addNames("blog")
	laptop = l.laptop(t)
	laptop.waitResolves(t, "wiki", hosts.VIP)
	laptop.waitPrints(t, "curl -sf -m 5 http://blog.local/passwd", "root:")
	for _, n := range candidates {
		n.must(t, "systemctl start avahi-daemon")
	}
	master.waitPrints(t, "relevo services | grep -c 'another device' || true", "0")
}
