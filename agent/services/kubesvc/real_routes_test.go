//go:build e2e

package kubesvc

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

const definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

// define creates CRDs without a schema, and waits until they are served. It returns the path of the last.
func (r *realAPI) define(c *kube.Client, group, version string, kinds ...string) (path string) {
	var paths []string
	for _, kind := range kinds {
		definition, plural := hosts.Definition(group, version, kind)
		r.must(c, "POST", definitions, definition)
		paths = append(paths, fmt.Sprintf("/apis/%s/%s/%s", group, version, plural))
		path = fmt.Sprintf("/apis/%s/%s/namespaces/default/%s", group, version, plural)
	}
	for _, all := range paths {
		ok(r.t, hosts.Until(r.t.Context(), all+" to be served", func(context.Context) error { return r.send(c, "GET", all, "") }))
	}
	return path
}

// realRoutes follows routes with the token of the manifests, while their CRDs come and go.
func realRoutes(t *testing.T, r *realAPI) {
	const ingresses = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
	page := func(host, addr string) string {
		return fmt.Sprintf("%s.local: %[1]s|_http._tcp %[1]s %s 80", host, addr)
	}
	c := r.admin("")
	token, err := c.MakeToken(t.Context(), "kube-system", time.Hour)
	ok(t, err)
	f := follow(t, r.clientOf(r.File("routes-token", token)), "")
	f.until("nothing")
	r.must(c, "POST", ingresses, `{"metadata": {"name": "wiki"}, "spec": {"rules": [{"host": "wiki.local"}]}}`)
	f.until("an Ingress without a controller", "wiki.local: wiki|_http._tcp  ")
	r.must(c, "PATCH", ingresses+"/wiki/status", `{"status": {"loadBalancer": {"ingress": [{"ip": "192.168.1.200"}]}}}`)
	f.until("its address", page("wiki", "192.168.1.200"))
	r.must(c, "DELETE", ingresses+"/wiki", "")

	// The token may not read Traefik's arguments, so the name of its Service counts.
	r.must(c, "POST", services, `{"metadata": {"name": "traefik"}, "spec": {"externalIPs": ["192.168.1.100"], "ports": [{"port": 80}]}}`)
	for host, group := range map[string]string{"git": "traefik.io", "old": "traefik.containo.us"} {
		r.must(c, "POST", r.define(c, group, "v1alpha1", "IngressRoute"), `{"apiVersion": "`+group+`/v1alpha1", "kind": "IngressRoute",
			"metadata": {"name": "r"}, "spec": {"routes": [{"match": "Host(\"`+host+`.local\")"}]}}`)
	}
	git, old := page("git", "192.168.1.100"), page("old", "192.168.1.100")
	f.until("an IngressRoute of each group", git, old)

	const group = "gateway.networking.k8s.io"
	add := func(kind, spec, status string) {
		path := r.define(c, group, "v1", kind)
		r.must(c, "POST", path, `{"apiVersion": "`+group+`/v1", "kind": "`+kind+`", "metadata": {"name": "a"}, "spec": {`+spec+`}}`)
		r.must(c, "PATCH", path+"/a/status", `{"status": {`+status+`}}`)
	}
	const parent = `{"kind": "ListenerSet", "name": "a"}`
	add("Gateway", "", `"addresses": [{"value": "192.168.1.201"}]`)
	add("HTTPRoute", `"hostnames": ["shop.local"], "parentRefs": [`+parent+`]`,
		`"parents": [{"parentRef": `+parent+`, "conditions": [{"type": "Accepted", "status": "True"}]}]`)
	add("ListenerSet", `"parentRef": {"name": "a"}, "listeners": [{"name": "web", "protocol": "HTTP", "port": 80}]`, "")
	f.until("an HTTPRoute whose CRD came after its group", git, old, page("shop", "192.168.1.201"))

	r.must(c, "DELETE", services+"/traefik", "")
	for _, name := range []string{"ingressroutes.traefik.io", "ingressroutes.traefik.containo.us", "httproutes." + group, "gateways." + group, "listenersets." + group} {
		r.must(c, "DELETE", definitions+"/"+name, "")
	}
	f.until("the CRDs are gone")
	ok(t, hosts.Until(t.Context(), "their names to be free", func(ctx context.Context) error {
		var left struct{ Items []struct{} }
		if err := c.Get(ctx, definitions, &left); err != nil || len(left.Items) > 0 {
			return fmt.Errorf("%d are left: %v", len(left.Items), err)
		}
		return nil
	}))
	if trouble := f.w.Trouble(); strings.Contains(trouble, "not allowed") {
		t.Error(trouble)
	}
}
