//go:build e2e

package kubesvc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/ports"
)

// traefikLab runs real Traefiks on loopback. The API has the Deployments and Services that they would have in a cluster.
type traefikLab struct {
	*realAPI
	c     *kube.Client
	ports map[string]int // on loopback, by the address and the port of a Service
}

// install starts a Traefik whose Service has the ports 80, 443 and 81. It returns the pod's port behind the last.
func (l *traefikLab) install(name, version, addr string, args ...string) (extra int) {
	var exposed []string
	for entry, port := range map[string]int{"web": 80, "websecure": 443, "extra": 81} {
		inPod := ports.Must(l.t)
		l.ports[fmt.Sprint(addr, ":", port)] = inPod
		args = append(args, fmt.Sprintf("--entryPoints.%s.address=127.0.0.1:%d/tcp", entry, inPod))
		exposed = append(exposed, fmt.Sprintf(`{"name": %q, "port": %d, "targetPort": %d}`, entry, port, inPod))
	}
	args = append(args, "--entryPoints.websecure.http.tls=true", fmt.Sprint("--entryPoints.inner.address=127.0.0.1:", ports.Must(l.t)))
	text, _ := json.Marshal(args)
	l.must(l.c, "POST", "/apis/apps/v1/namespaces/default/deployments", fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {"selector": {"matchLabels": {"app": %[1]q}},
		"template": {"metadata": {"labels": {"app": %[1]q}}, "spec": {"containers": [{"name": "a", "image": "traefik:%s", "args": %s}]}}}}`, name, version, text))
	l.must(l.c, "POST", services, fmt.Sprintf(`{"metadata": {"name": %q}, "spec": {"type": "LoadBalancer", "selector": {"app": %[1]q}, "ports": [%s]}}`, name, strings.Join(exposed, ",")))
	l.must(l.c, "PATCH", services+"/"+name+"/status", `{"status": {"loadBalancer": {"ingress": [{"ip": "`+addr+`"}]}}}`)
	l.must(l.c, "POST", "/apis/networking.k8s.io/v1/ingressclasses", `{"metadata": {"name": "`+name+`"}, "spec": {"controller": "traefik.io/ingress-controller"}}`)
	l.StartTraefik(version, args...)
	return l.ports[addr+":81"]
}

// servedAt returns the URLs of Services at which a Traefik has a route for a host.
func (l *traefikLab) servedAt(ctx context.Context, host string) (urls []string, err error) {
	for at, port := range l.ports {
		for _, scheme := range []string{"http", "https"} {
			status, _, err := hosts.AskProxy(ctx, port, scheme+"://"+host+"/")
			if err != nil {
				return nil, err
			}
			if status != http.StatusNotFound {
				urls = append(urls, scheme+"://"+at)
			}
		}
	}
	return urls, nil
}

func (l *traefikLab) add(group, kind, name, metadata, spec string) {
	_, plural := hosts.Definition("", "", kind)
	path := "/apis/" + group + "/namespaces/default/" + plural
	if kind == "GatewayClass" {
		path = "/apis/" + group + "/" + plural
	}
	l.must(l.c, "POST", path, fmt.Sprintf(`{"apiVersion": %q, "kind": %q, "metadata": {%s "name": %q}, "spec": {%s}}`, group, kind, metadata, name, spec))
}

// realTraefik checks that each name leads to where a real Traefik serves it, and that none serves those that are left out.
func realTraefik(t *testing.T, r *realAPI) {
	const gatewayAPI = "gateway.networking.k8s.io"
	l := &traefikLab{r, r.admin(""), map[string]int{}}
	r.clear()
	r.define(l.c, "traefik.io", "v1alpha1", hosts.TraefikKinds...)
	r.define(l.c, "traefik.containo.us", "v1alpha1", hosts.TraefikKinds...)
	r.define(l.c, gatewayAPI, "v1", "GatewayClass", "Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute", "BackendTLSPolicy")
	r.define(l.c, gatewayAPI, "v1beta1", "ReferenceGrant")
	r.must(l.c, "POST", services, `{"metadata": {"name": "site"}, "spec": {"ports": [{"name": "http", "port": 80}]}}`)
	// It has no endpoint, so Traefik answers by itself, and connects to nothing.
	r.must(l.c, "POST", slicesPath, `{"metadata": {"name": "site", "labels": {"`+serviceLabel+`": "site"}}, "addressType": "IPv4", "ports": [{"name": "http", "port": 80}]}`)

	class := func(name string) string { return `"annotations": {"kubernetes.io/ingress.class": "` + name + `"},` }
	const teapot = `"services": [{"kind": "TraefikService", "name": "noop@internal"}]`
	ingressRoute := func(group, name, metadata, more string) {
		l.add(group, kindIngressRoute, name, metadata, more+`"routes": [{"kind": "Rule", "match": "Host(\"`+name+`.local\")", `+teapot+`}]`)
	}
	ingress := func(name, host, metadata, more string) {
		l.add("networking.k8s.io/v1", kindIngress, name, metadata, more+`"rules": [{"host": "`+host+`",
			"http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "site", "port": {"number": 80}}}}]}}]`)
	}
	httpRoute := func(name, parent string) {
		l.add(gatewayGroups[0], kindHTTPRoute, name, "", `"hostnames": ["`+name+`.local"], "parentRefs": [`+parent+`], "rules": [{"matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
			"backendRefs": [{"group": "", "kind": "Service", "name": "site", "port": 80, "weight": 1}]}]`)
	}
	ingressRoute(traefikGroup, "public", "", "")
	ingressRoute(traefikGroup, "private", class("lan"), "")
	ingressRoute(traefikGroup, "private-spec", "", `"ingressClassName": "lan", "tls": {},`)
	ingressRoute(traefikGroup, "unclaimed", class("other"), "")
	ingressRoute(traefikGroup, "extra", "", `"entryPoints": ["extra"],`)
	ingressRoute(traefikGroup, "inner", "", `"entryPoints": ["inner"],`)
	ingressRoute(traefikGroup, "child", "", `"parentRefs": [{"name": "parent"}],`)
	l.add(traefikGroup, kindIngressRoute, "parent", "", `"entryPoints": ["extra"], "tls": {}, "routes": [{"kind": "Rule", "match": "HostRegexp(\"^child\")"}]`)
	ingressRoute(traefikGroup, "old-new", class("old"), "")
	ingressRoute(formerTraefikGroup, "old-old", class("old"), "")
	ingressRoute(formerTraefikGroup, "left-over", "", "")
	ingress("ingress", "ingress.local", `"annotations": {"external-dns.kubernetes.io/target": "203.0.113.7"},`, "")
	ingress("ingress-lan", "ingress-lan.local", "", `"ingressClassName": "lan", "tls": [{}],`)
	ingress("ingress-nginx", "ingress-nginx.local", "", `"ingressClassName": "nginx",`)
	ingress("asked", "asked.example.org", `"annotations": {"relevo.dev/host": "asked"},`, "")
	httpRoute("gateway", `{"name": "gw", "sectionName": "a"}`)
	httpRoute("no-listener", `{"name": "gw", "sectionName": "b"}`)
	httpRoute("no-gateway", `{"name": "other"}`)

	ingresses := func(name string) []string {
		return []string{"--providers.kubernetesingress.allowEmptyServices=true", "--providers.kubernetesingress.ingressendpoint.publishedservice=default/" + name}
	}
	extra := l.install("traefik", hosts.CurrentTraefik, "192.168.1.200", append(ingresses("traefik"), "--providers.kubernetescrd",
		"--providers.kubernetesgateway.statusaddress.service.name=traefik", "--providers.kubernetesgateway.statusaddress.service.namespace=default")...)
	l.install("lan", hosts.CurrentTraefik, "192.168.1.201", "--providers.kubernetescrd.ingressClass=lan",
		"--providers.kubernetesingress.ingressClass=lan", "--providers.kubernetesingress.allowEmptyServices=true")
	l.install("old", hosts.FormerTraefik, "192.168.1.202", "--providers.kubernetescrd.ingressClass=old")
	l.add(gatewayGroups[0], "GatewayClass", "traefik", "", `"controllerName": "`+traefikGatewayController+`"`)
	l.add(gatewayGroups[0], kindGateway, "gw", "", fmt.Sprintf(`"gatewayClassName": "traefik", "listeners": [
		{"name": "a", "protocol": "HTTP", "port": %d, "allowedRoutes": {"namespaces": {"from": "Same"}}},
		{"name": "b", "protocol": "HTTP", "port": 1, "allowedRoutes": {"namespaces": {"from": "Same"}}}]`, extra))

	want := map[string]string{
		"public": "http://192.168.1.200:80", "private": "http://192.168.1.201:80", "private-spec": "https://192.168.1.201:443",
		"extra": "http://192.168.1.200:81", "child": "https://192.168.1.200:81", "old-new": "http://192.168.1.202:80", "old-old": "http://192.168.1.202:80",
		"ingress": "http://192.168.1.200:80", "ingress-lan": "https://192.168.1.201:443", "gateway": "http://192.168.1.200:81",
		"unclaimed": "", "inner": "", "left-over": "", "ingress-nginx": "", "asked": "", "no-listener": "", "no-gateway": "",
	}
	f := follow(t, l.c, "")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ok(t, hosts.Until(ctx, "the names to agree with Traefik", func(ctx context.Context) (wrong error) {
		v, _ := f.w.View()
		offers, _ := Translate(v, annotated, atVIP)
		if len(offers) != len(want) {
			return fmt.Errorf("%s\n%s", showNames(offers), f.w.Trouble())
		}
		for _, o := range offers {
			url := ""
			if !o.Barred {
				url = fmt.Sprintf("%s://%s:%d", strings.TrimSuffix(o.Type[1:], "._tcp"), o.Addrs[0], o.Port)
			}
			served, err := l.servedAt(ctx, o.ID)
			agrees := slices.Contains(served, url) || o.Barred && len(served) == 0
			if err != nil || !agrees || url != want[o.Name] {
				wrong = errors.Join(wrong, fmt.Errorf("%s leads to %q (%s), is served at %q (%v), and should lead to %q", o.ID, url, o.Why, served, err, want[o.Name]))
			}
		}
		return wrong
	}))
}
