package readiness

import (
	"net/netip"
	"net/url"
	"testing"

	"relevo.dev/relevo/agent/cluster/gossip"
)

func TestJudgeEndpoint(t *testing.T) {
	vip := netip.MustParseAddrPort("10.0.0.100:6443")
	members := []gossip.Member{{Node: "pi1", Addr: "10.0.0.1"}}
	for _, tc := range []struct{ server, address, want string }{
		{"10.0.0.100:6443", "10.0.0.100", ""},
		{"10.0.0.100:8443", "10.0.0.100", "port 8443"},
		{"10.0.0.100", "10.0.0.100", "port 443"},
		{"10.0.0.1:6443", "10.0.0.1", "an address of one host"},
		{"api.lan:6443", "::ffff:10.0.0.100", ""},
		{"api.lan:8443", "10.0.0.100", "port 8443"},
		{"api.lan:6443", "::ffff:10.0.0.1", "a name of one host"},
		{"pi1:6443", "127.0.1.1", "a name of one host"},
		{"pi1.local:6443", "", "a name of one host"},
		{"api.lan:6443", "", ""},
		{"balancer.lan:8443", "10.0.0.254", ""},
	} {
		var resolved []netip.Addr
		if tc.address != "" {
			resolved = append(resolved, netip.MustParseAddr(tc.address))
		}
		oneFinding(t, tc.server+" at "+tc.address, judgeEndpoint(&url.URL{Host: tc.server}, resolved, vip, members), tc.want)
	}
}
