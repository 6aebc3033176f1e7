package kubesvc

import (
	"cmp"
	"net/netip"
	"slices"
)

// locate finds the address at which a port can be reached, and returns false if there is none.
// It prefers the address of an annotation, then a load balancer's, then an external one, then
// the node port: at the virtual IP, which follows the master, else at a Node.
func (t *translation) locate(m *wantedPort, w wishes, endpoints []string) bool {
	sv := m.sv
	for _, addrs := range [][]netip.Addr{w.targets, sv.LoadBalancer, sv.ExternalIPs} {
		if addrs = t.order(addrs); len(addrs) > 0 {
			m.offer.Addrs, m.offer.Port = addrs, m.port.Port
			m.offer.Host = cmp.Or(w.ownHost, t.hostOf(addrs[0], cmp.Or(w.host, label(sv.Name+"-"+sv.Namespace))))
			return m.offer.Port > 0
		}
	}
	if m.port.NodePort == 0 {
		return false
	}
	m.offer.Port = m.port.NodePort
	if t.place.VIP.IsValid() && family(sv, t.place.VIP) && t.servesHere(sv, endpoints) {
		m.offer.Addrs, m.offer.Host = []netip.Addr{t.place.VIP}, cmp.Or(w.ownHost, t.place.VIPHost)
		return true
	}
	if len(t.nodes) == 0 { // this host runs it, as far as is known
		return true
	}
	name, addr := t.node(sv, endpoints, w.external)
	if !addr.IsValid() {
		return false
	}
	m.offer.Addrs, m.offer.Host = []netip.Addr{addr}, label(name+"-kube")
	return true
}

// servesHere reports whether node ports answer at this host's addresses. While no Node is
// known, it takes the master for one.
func (t *translation) servesHere(sv *Service, endpoints []string) bool {
	if len(t.nodes) == 0 {
		return true
	}
	return t.self != nil && (!sv.Local || slices.Contains(endpoints, t.self.Name))
}

// node chooses the Node at which a node port is announced, one that is not ready only if there
// is no other. Every host chooses the same, so nothing changes with the master.
func (t *translation) node(sv *Service, endpoints []string, external bool) (name string, addr netip.Addr) {
	for _, ready := range []bool{true, false} {
		for _, n := range t.nodes {
			if n.Ready != ready || sv.Local && !slices.Contains(endpoints, n.Name) {
				continue
			}
			addrs := n.Internal
			if external && len(n.External) > 0 {
				addrs = n.External
			}
			for _, a := range addrs {
				if family(sv, a) && !t.place.Down[a] {
					return n.Name, a
				}
			}
		}
	}
	return "", netip.Addr{}
}

// order puts the best address first: the virtual IP, then those of hosts that are up, IPv4
// before IPv6. It leaves out those of hosts that are off, unless there is no other. Every host
// gets the same order.
func (t *translation) order(addrs []netip.Addr) []netip.Addr {
	out := slices.Clone(addrs)
	rank := func(a netip.Addr) int {
		switch {
		case a == t.place.VIP:
			return 0
		case t.down(a):
			return 2
		}
		return 1
	}
	slices.SortStableFunc(out, func(a, b netip.Addr) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Compare(b)) })
	out = slices.Compact(out)
	if i := slices.IndexFunc(out, t.down); i > 0 {
		out = out[:i]
	}
	return out[:min(len(out), maxAddrs)]
}

// maxAddrs limits the addresses of an offer.
const maxAddrs = 8

// down reports whether an address belongs to a host that is off, according to this cluster or
// to Kubernetes.
func (t *translation) down(a netip.Addr) bool {
	if t.place.Down[a] {
		return true
	}
	for _, n := range t.nodes {
		if !n.Ready && (slices.Contains(n.Internal, a) || slices.Contains(n.External, a)) {
			return true
		}
	}
	return false
}

// hostOf returns the host label for an address: that of the virtual IP, or own.
func (t *translation) hostOf(a netip.Addr, own string) string {
	if a == t.place.VIP {
		return t.place.VIPHost
	}
	return own
}

// giveHosts makes sure that a host label stands for one address only: the first offer that has
// it keeps it.
func (t *translation) giveHosts() {
	taken := map[string]netip.Addr{t.place.VIPHost: t.place.VIP}
	for i := range t.ports {
		o := &t.ports[i].offer
		if o.Host == "" || len(o.Addrs) == 0 {
			continue
		}
		if was, ok := taken[o.Host]; ok && was != o.Addrs[0] {
			o.Host = label(o.Host[:min(len(o.Host), 40)] + "-" + o.Addrs[0].String())
		}
		taken[o.Host] = o.Addrs[0]
	}
}

// family reports whether a Service answers at addresses of a's family.
func family(sv *Service, a netip.Addr) bool {
	want := "IPv6"
	if a.Is4() {
		want = "IPv4"
	}
	return len(sv.Families) == 0 || slices.Contains(sv.Families, want)
}

// usable reports whether other hosts can reach something at an address like a.
func usable(a netip.Addr) bool {
	return a.IsValid() && !a.IsUnspecified() && !a.IsLoopback() && !a.IsMulticast() && a.Zone() == ""
}
