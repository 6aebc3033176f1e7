package cli

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/api"
)

func TestDomainCommands(t *testing.T) {
	env := map[string]string{"RELEVO_SOCKET": serve(t, &fake{})}
	line := peering.Invitation{Secret: make([]byte, 16), CA: make([]byte, 32), Domain: "home", Addrs: []string{"192.0.2.1:7947"}}.Line()
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"domain", exitDegraded, "silent"},
		{"domain list -o json", exitDegraded, `"domain": "town"`},
		{"domain accept " + line[:30] + " " + line[30:], exitOK, "domain-accept to=home"},
		{"domain accept --as ann " + line, exitOK, "domain-accept to=ann"},
		{"domain accept " + line[:30], exitError, "copy the whole line"},
		{"domain accept", exitUsage, "needs LINE:"},
		{"domain invit", exitUsage, "invite"},
		{"services -o haproxy", exitOK, "frontend relevo"},
		{"members -o haproxy", exitUsage, "use table, json or yaml"},
	} {
		code, out, errs := relevo(t, env, strings.Fields(c.args)...)
		if code != c.code || !strings.Contains(out+errs, c.want) || strings.Contains(out, "\x1b") {
			t.Errorf("relevo %s: %d, %q, %q", c.args, code, out, errs)
		}
	}
}

func TestHAProxy(t *testing.T) {
	page := func(name, domain string, addrs ...string) api.Service {
		return api.Service{Name: "\nglobal", Type: "_http._tcp", Port: 80, DNSName: name, Domain: domain, Addresses: addrs}
	}
	golden(t, "haproxy", haproxyConfig(api.Services{Services: []api.Service{
		page("wiki.school.internal", "school", "2001:db8::1", "2001:db8::2%\nglobal", "x y"), page("wiki.home.internal", "", "192.0.2.1", "192.0.2.2"),
		page("", "", "192.0.2.3"), page("a }\nglobal.school.internal", "school", "192.0.2.4"),
	}}))
}
