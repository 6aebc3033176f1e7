package kubesvc

import (
	"net/netip"
	"slices"
	"strings"
)

// askHosts gives the offer of a Service the host names that its annotations ask for, or says why it cannot have one.
func (o *Offer) askHosts(hosts []string) {
	for _, host := range hosts {
		if why := whyNoName(host + ".local"); why != "" {
			o.remark(why)
		} else {
			o.Names = append(o.Names, host)
		}
	}
}

func (o *Offer) remark(text string) { o.Why = strings.TrimPrefix(o.Why+"; "+text, "; ") }

// holder is the first offer that has a host label.
type holder struct {
	addr  netip.Addr // the zero Addr = that of the host that announces
	title string
}

// giveHosts makes sure that a host label stands for one address only: the oldest offer that has it keeps it. The names
// that people have asked for come before the labels that relevo makes up.
func (t *translation) giveHosts() {
	holders := map[string]holder{t.place.VIPHost: {t.place.VIP, "the virtual IP"}}
	var claimants []*wantedPort
	for i := range t.ports {
		if t.ports[i].ready {
			claimants = append(claimants, &t.ports[i])
		}
	}
	slices.SortStableFunc(claimants, func(a, b *wantedPort) int { return a.created.Compare(b.created) })
	for _, p := range claimants {
		p.offer.Names = slices.DeleteFunc(p.offer.Names, func(name string) bool { return !t.claimName(p, name, holders) })
	}
	for i := range t.ports {
		o := &t.ports[i].offer
		if len(o.Names) > 0 {
			o.Host = o.Names[0]
		}
		if len(o.Names) > 0 || o.Host == "" || len(o.Addrs) == 0 {
			continue
		}
		if h, ok := holders[o.Host]; ok && h.addr != o.Addrs[0] {
			o.Host = label(o.Host[:min(len(o.Host), 40)] + "-" + o.Addrs[0].String())
		}
		holders[o.Host] = holder{addr: o.Addrs[0]}
	}
}

// claimName reports whether a port may have a host name, and otherwise notes why not.
func (t *translation) claimName(p *wantedPort, name string, holders map[string]holder) bool {
	o := &p.offer
	var addr netip.Addr
	if len(o.Addrs) > 0 {
		addr = o.Addrs[0]
	}
	h, taken := holders[name]
	switch {
	case slices.Contains(t.place.Members, name): // Also while that host is off: it would come back as NAME-2.local.
		o.remark(name + ".local is the name of a host of this cluster, and leads to that host alone")
	case taken && h.addr != addr:
		why := name + ".local belongs to " + h.title + ", which has another address"
		o.remark(why)
		if !slices.Contains(t.problems, p.key()+": "+why) { // A Service may have several ports.
			t.complain(p.key(), why)
		}
	default:
		if !taken {
			holders[name] = holder{addr, p.key()}
		}
		return true
	}
	o.Barred = o.ByName
	return false
}
