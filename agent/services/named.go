package services

import (
	"net/netip"

	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/services/dns"
)

// located is an entry with the addresses at which it is reached.
type located struct {
	catalog.Entry
	named bool // DNS answers for it
}

// locate returns all entries of the catalog. Those that live have a name in DNS. A guest publishes nothing to
// other domains, and cannot add itself to the name of another member's service.
func (a *Announcer) locate() (out []located) {
	at := map[string]netip.Addr{}
	for _, m := range a.cluster.Pool.Members() {
		at[m.Node], _ = netip.ParseAddr(m.Addr)
	}
	at[a.node] = *a.cluster.Addr.Load()
	all, taken := a.Catalog.All(), map[string]bool{}
	for _, e := range all {
		if e.Origin != catalog.Cloudy && !a.cluster.Port.Guest(e.Owner) {
			taken[dns.Label(e.Name)] = true
		}
	}
	for _, e := range append(all, a.unlistedNames(all)...) {
		if addr := at[e.Owner]; len(e.Addrs) == 0 && addr.IsValid() && e.Origin != catalog.Cloudy && !e.Barred {
			e.Addrs = []netip.Addr{addr}
		}
		guest := a.cluster.Port.Guest(e.Owner)
		named := e.Announced() && len(e.Addrs) > 0 && dns.ValidType(e.Type) && !(guest && taken[dns.Label(e.Name)])
		named = named && (!e.ByName || e.Published) // its controller would not know the name in DNS
		e.Published = e.Published && named && !guest
		out = append(out, located{e, named})
	}
	return out
}

// Living returns the services that have a name in DNS, and those of them that other domains see. They have the
// name that was configured, so that one service on several boards has one name.
func (a *Announcer) Living() (all, published []dns.Service) {
	for _, e := range a.locate() {
		s := dns.Service{Name: e.Name, Type: e.Type, Subtypes: e.Subtypes, Description: e.Description, Addrs: e.Addrs, Port: uint16(e.Port), TXT: e.Texts()}
		if e.named {
			all = append(all, s)
		}
		if e.Published {
			s.TXT = e.TXT // JSON carries it, which has no bytes
			published = append(published, s)
		}
	}
	return all, published
}
