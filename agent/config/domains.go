package config

import (
	"fmt"
	"net/netip"

	"relevo.dev/relevo/agent/util/yamlread"
)

// Domains configures what is shared with other clusters; see docs/domains.md.
type Domains struct {
	Publish Publish // which services of this host they see
	Import  string  // the namespace of Kubernetes that gets their services; "" = none
}

// DNS configures the answers for names below .internal.
type DNS struct {
	Listen string   // ip:port, udp and tcp; "" = off
	Allow  []string // networks that may ask, beside those of this host
}

func domains(c *Domains) []field {
	return []field{
		value("publish", oneOf(&c.Publish, PublishMarked, PublishAll, PublishNone)),
		value("import", orEmpty(&c.Import, name(&c.Import))),
	}
}

func dns(c *DNS) []field {
	return []field{
		value("listen", orEmpty(&c.Listen, dnsListen(&c.Listen))),
		value("allow", list(&c.Allow, 64, network)),
	}
}

// dnsListen also takes an address without a port.
func dnsListen(p *string) binding {
	return parsed(p, "an address such as 0.0.0.0:53", func(s string) (string, error) {
		for _, form := range []string{"%s", "%s:53", "[%s]:53"} {
			if at, err := netip.ParseAddrPort(fmt.Sprintf(form, expandListen(s))); err == nil && at.Port() != 0 && !at.Addr().IsMulticast() {
				return at.String(), nil
			}
		}
		return "", fmt.Errorf(`%s is not an address to listen on: names are not supported, and ip or ip:port is needed, such as 0.0.0.0:53; "" = off%s`, yamlread.Quote(s), addressSlip(s))
	})
}

func network(s string) (string, error) {
	if a, err := netip.ParseAddr(s); err == nil {
		return netip.PrefixFrom(a, a.BitLen()).String(), nil
	}
	p, err := netip.ParsePrefix(s)
	if err != nil {
		return "", fmt.Errorf("%s is not a network, such as 192.168.2.0/24; names, netmasks and shortened addresses are not supported", yamlread.Quote(s))
	}
	return p.Masked().String(), nil
}
