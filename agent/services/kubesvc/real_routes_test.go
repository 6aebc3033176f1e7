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

// define creates a CRD without a schema, and waits until it is served.
func (r *realAPI) define(c *kube.Client, group, version, kind string) (path string) {
	plural := strings.ToLower(kind) + "s"
	r.must(c, "POST", definitions, fmt.Sprintf(`{"metadata": {"name": "%[1]s.%[2]s", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
		"spec": {"group": %[2]q, "scope": "Namespaced", "names": {"plural": %[1]q, "kind": %[3]q}, "versions": [{"name": %[4]q, "served": true, "storage": true,
		"schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}`, plural, group, kind, version))
	path = fmt.Sprintf("/apis/%s/%s/namespaces/default/%s", group, version, plural)
	ok(r.t, hosts.Until(r.t.Context(), kind+" to be served", func(context.Context) error { return r.send(c, "GET", path, "") }))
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
	f.until("an Ingress", page("wiki", "192.168.1.100"))
	r.must(c, "PATCH", ingresses+"/wiki/status", `{"status": {"loadBalancer": {"ingress": [{"ip": "192.168.1.200"}]}}}`)
	f.until("its address", page("wiki", "192.168.1.200"))
	r.must(c, "DELETE", ingresses+"/wiki", "")

	r.must(c, "POST", r.define(c, "traefik.io", "v1alpha1", "IngressRoute"),
		`{"apiVersion": "traefik.io/v1alpha1", "kind": "IngressRoute", "metadata": {"name": "r"}, "spec": {"routes": [{"match": "Host(\"git.local\")"}]}}`)
	f.until("an IngressRoute", page("git", "192.168.1.100"))

	const group = "gateway.networking.k8s.io"
	r.must(c, "POST", r.define(c, group, "v1", "Gateway"), `{"apiVersion": "`+group+`/v1", "kind": "Gateway", "metadata": {"name": "gw"},
		"spec": {"listeners": [{"name": "web", "protocol": "HTTP", "port": 80}]}, "status": {"addresses": [{"value": "192.168.1.201"}]}}`)
	r.must(c, "POST", r.define(c, group, "v1", "HTTPRoute"), `{"apiVersion": "`+group+`/v1", "kind": "HTTPRoute", "metadata": {"name": "r"},
		"spec": {"hostnames": ["shop.local"], "parentRefs": [{"name": "gw"}]}}`)
	f.until("an HTTPRoute whose CRD came after its group", page("git", "192.168.1.100"), page("shop", "192.168.1.201"))

	for _, name := range []string{"ingressroutes.traefik.io", "httproutes." + group, "gateways." + group} {
		r.must(c, "DELETE", definitions+"/"+name, "")
	}
	f.until("the CRDs are gone")
	if trouble := f.w.Trouble(); strings.Contains(trouble, "not allowed") {
		t.Error(trouble)
	}
}
