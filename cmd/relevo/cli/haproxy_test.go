package cli

import (
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestHAProxy(t *testing.T) {
	page := func(name, domain string, addrs ...string) api.Service {
		return api.Service{Name: "\nglobal", Type: "_http._tcp", Port: 80, DNSName: name, Domain: domain, Addresses: addrs}
	}
	golden(t, "haproxy", haproxyConfig(api.Services{Services: []api.Service{
		page("wiki.school.internal", "school", "2001:db8::1", "2001:db8::2%\nglobal", "x y"), page("wiki.home.internal", "", "192.0.2.1", "192.0.2.2"),
		page("", "", "192.0.2.3"), page("a }\nglobal.school.internal", "school", "192.0.2.4"),
	}}))
}
