package cloudy

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// OriginCloudy marks entries that come from Cloudy's ring. They are never written back to it.
const OriginCloudy = "cloudy"

// Entry is one service.
type Entry struct {
	Name        string       // instance name, as DNS-SD shows it
	Type        string       // such as _http._tcp
	Description string       // for people; "" = the name
	Node        string       // the host that offers it: one of ours, or a member of Cloudy's ring
	Host        string       // host name; "" = NODE.CLOUD.local
	MicroCloud  string       // to which it belongs; "" = our own
	Addrs       []netip.Addr // none = the address of the host that writes the list
	Port        int          // 0 = unknown, as Cloudy allows
	TXT         []string     // key=value
	Origin      string
	Local       bool // only for the LAN, not for the ring
	Since       time.Time
}

// compareEntries orders entries by everything except Since.
func compareEntries(a, b Entry) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Description, b.Description),
		cmp.Compare(a.Node, b.Node), cmp.Compare(a.Host, b.Host), cmp.Compare(a.MicroCloud, b.MicroCloud), cmp.Compare(a.Port, b.Port),
		slices.CompareFunc(a.Addrs, b.Addrs, netip.Addr.Compare), slices.Compare(a.TXT, b.TXT))
}

// dnsType converts Cloudy's http to _http._tcp. Cloudy only knows tcp.
func dnsType(t string) string {
	if strings.HasSuffix(t, "._tcp") || strings.HasSuffix(t, "._udp") {
		t = bareType(t)
	}
	if t = sanitizeType(t); t == "" {
		return ""
	}
	return "_" + t + "._tcp"
}

// bareType converts _http._tcp to http.
func bareType(t string) string {
	t = strings.TrimSuffix(strings.TrimSuffix(t, "._tcp"), "._udp")
	return sanitizeType(strings.TrimPrefix(t, "_"))
}

// sanitizeType removes the characters that a type may not have. Cloudy's page also uses the type as
// the id of an HTML element.
func sanitizeType(t string) string {
	t = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' || r == '_' {
			return r
		}
		return -1
	}, t)
	return t[:min(len(t), 63)]
}
