package cli

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/services/dns"
)

const formatHAProxy Format = "haproxy"

// orHAProxy is a flag value that takes that format, too.
type orHAProxy struct{ *Format }

func (f orHAProxy) Set(s string) error {
	if Format(s) == formatHAProxy {
		*f.Format = formatHAProxy
	} else if f.Format.Set(s) != nil {
		return errors.New("use table, json, yaml or haproxy")
	}
	return nil
}

const haproxyHead = `# Made by relevo services -o haproxy.
defaults relevo
    mode http
    balance roundrobin
    option allbackups
    option forwardfor
    option redispatch 1
    timeout connect 3s
    timeout http-request 10s
    timeout client 1m
    timeout server 1m
    timeout tunnel 1h

frontend relevo
    bind "${RELEVO_BIND-:80}"
`

// haproxyConfig returns sections for HAProxy that pass requests on to the web pages that live, by the first two
// labels of the host name. Services come from other people: only checked labels and parsed addresses are written.
func haproxyConfig(s api.Services) string {
	backends := map[string]map[netip.AddrPort]bool{} // true = the place is in this domain
	for _, v := range s.Services {
		label, domain, _ := strings.Cut(strings.TrimSuffix(v.DNSName, ".internal"), ".")
		if !strings.EqualFold(v.Type, "_http._tcp") || peer.ValidNode(label) != nil || peer.ValidCluster(domain) != nil || v.Port < 1 || v.Port > 65535 {
			continue
		}
		for _, text := range v.Addresses {
			addr, err := netip.ParseAddr(text)
			if err != nil || addr.Zone() != "" {
				continue
			}
			at := netip.AddrPortFrom(addr, uint16(v.Port))
			for _, name := range []string{label + "." + domain, label + "." + dns.Any} {
				if backends[name] == nil {
					backends[name] = map[netip.AddrPort]bool{}
				}
				backends[name][at] = backends[name][at] || v.Domain == ""
			}
		}
	}
	var rules, sections strings.Builder
	for _, name := range slices.Sorted(maps.Keys(backends)) {
		fmt.Fprintf(&rules, "    use_backend %s if { hdr_beg(host) -i %[1]s. }\n", name)
		fmt.Fprintf(&sections, "\nbackend %s\n", name)
		places := backends[name]
		anyNear := slices.Contains(slices.Collect(maps.Values(places)), true)
		for i, at := range slices.SortedFunc(maps.Keys(places), netip.AddrPort.Compare) {
			backup := ""
			if anyNear && !places[at] {
				backup = " backup"
			}
			fmt.Fprintf(&sections, "    server place%d %s check%s\n", i+1, at, backup)
		}
	}
	return haproxyHead + rules.String() + sections.String()
}
