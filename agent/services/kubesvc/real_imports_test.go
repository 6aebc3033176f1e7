//go:build e2e

package kubesvc

import (
	"context"
	"encoding/json"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/services/dns"
	"relevo.dev/relevo/test/hosts"
)

// writeCounter counts the requests that change something.
type writeCounter struct {
	http.RoundTripper
	n int
}

func (w *writeCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet {
		w.n++
	}
	return w.RoundTripper.RoundTrip(r)
}

// realImports imports services and assigns an address, with no more rights than the manifests give.
func realImports(t *testing.T, r *realAPI) {
	defer r.clear("mine-school")
	admin := r.admin("")
	for doc := range strings.SplitSeq(kube.Manifests(kube.RBAC{Namespace: "kube-system", Import: "default", Balancer: true}), "\n---\n") {
		r.apply(admin, doc)
	}
	token, err := admin.MakeToken(t.Context(), "kube-system", time.Hour)
	ok(t, err)
	c := r.clientOf(r.File("importer", token))
	writes := &writeCounter{RoundTripper: c.HTTP.Transport}
	c.HTTP.Transport = writes
	has := func(path, text string, want bool) {
		t.Helper()
		var got json.RawMessage
		if err := admin.Do(t.Context(), kube.Request{Path: path}, &got); err != nil || strings.Contains(string(got), text) != want {
			t.Errorf("%s has %s: %v, %v\n%s", path, text, !want, err, got)
		}
	}
	page := func(name, addr string, port uint16) dns.Service {
		return dns.Service{Name: name, Type: "_http._tcp", Port: port, Addrs: []netip.Addr{ip(addr)}}
	}
	school := []dns.Domain{{Name: "school", Services: []dns.Service{page("Wiki", "192.0.2.1", 80), page("Wiki", "2001:db8::1", 8080), page(`3D "я"`, "192.0.2.1", 80)}}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ok(t, hosts.Until(ctx, "the roles to count", func(ctx context.Context) error { return Import(ctx, c, "default", school) }))
	has(services+"/wiki-school", `"clusterIP":"None"`, true)
	has(slicesPath, "2001:db8::1", true)

	r.must(admin, "PATCH", services+"/wiki-school", `{"metadata": {"labels": {"mesh": "on"}}}`)
	before := writes.n
	if ok(t, Import(ctx, c, "default", school)); writes.n != before || before == 0 {
		t.Errorf("%d writes at first, and %d while nothing changed", before, writes.n-before)
	}

	r.must(admin, "POST", services, `{"metadata": {"name": "mine-school"}, "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}}`)
	school[0].Services = []dns.Service{page("Wiki", "192.0.2.2", 80), page("Mine", "192.0.2.1", 80)}
	if err := Import(ctx, c, "default", school); err == nil || !strings.Contains(err.Error(), "is not relevo's") {
		t.Errorf("a name that is taken: %v", err)
	}
	has(slicesPath, "192.0.2.2", true)
	has(slicesPath, "192.0.2.1", false)
	has(services+"/wiki-school", "tcp-8080", false)
	has(services+"/wiki-school", `"mesh":"on"`, true)
	if err := Import(ctx, c, "kube-system", school); err == nil {
		t.Error("the account may write to another namespace")
	}
	ok(t, Import(ctx, c, "default", nil))
	has(services, sourceLabel, false)
	has(slicesPath, sourceLabel, false)

	for _, addrs := range [][]netip.Addr{{atVIP.VIP}, nil} {
		ok(t, Assign(ctx, c, Assignment{&Service{Namespace: "default", Name: "mine-school"}, addrs}))
		has(services+"/mine-school", atVIP.VIP.String(), addrs != nil)
	}
}
