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

// formatOrHAProxy is a flag value that accepts haproxy in addition to the usual formats.
type formatOrHAProxy struct{ *Format }

func (f formatOrHAProxy) Set(s string) error {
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

// haproxyConfig returns an HAProxy configuration that routes requests to the HTTP services by the first two labels of
// the host name. Servers in other domains are backups if this domain has one.
func haproxyConfig(services api.Services) string {
	backends := haproxyBackends(services)
	var rules, sections strings.Builder
	for _, name := range slices.Sorted(maps.Keys(backends)) {
		fmt.Fprintf(&rules, "    use_backend %s if { hdr_beg(host) -i %[1]s. }\n", name)
		fmt.Fprintf(&sections, "\nbackend %s\n", name)
		isLocal := backends[name]
		anyLocal := slices.Contains(slices.Collect(maps.Values(isLocal)), true)
		for i, server := range slices.SortedFunc(maps.Keys(isLocal), netip.AddrPort.Compare) {
			backup := ""
			if anyLocal && !isLocal[server] {
				backup = " backup"
			}
			fmt.Fprintf(&sections, "    server place%d %s check%s\n", i+1, server, backup)
		}
	}
	return haproxyHead + rules.String() + sections.String()
}

// haproxyBackends maps the name of each backend to its servers, and each server to whether it is in this domain.
// Other people announce services, so only validated labels and parsed addresses are returned.
func haproxyBackends(services api.Services) map[string]map[netip.AddrPort]bool {
	backends := map[string]map[netip.AddrPort]bool{}
	for _, service := range services.Services {
		label, domain, _ := strings.Cut(strings.TrimSuffix(service.DNSName, ".internal"), ".")
		validName := peer.ValidNode(label) == nil && peer.ValidCluster(domain) == nil
		validPort := service.Port >= 1 && service.Port <= 65535
		if !strings.EqualFold(service.Type, "_http._tcp") || !validName || !validPort {
			continue
		}
		for _, text := range service.Addresses {
			addr, err := netip.ParseAddr(text)
			if err != nil || addr.Zone() != "" {
				continue
			}
			server := netip.AddrPortFrom(addr, uint16(service.Port))
			for _, name := range []string{label + "." + domain, label + "." + dns.Any} {
				if backends[name] == nil {
					backends[name] = map[netip.AddrPort]bool{}
				}
				backends[name][server] = backends[name][server] || service.Domain == ""
			}
		}
	}
	return backends
}
