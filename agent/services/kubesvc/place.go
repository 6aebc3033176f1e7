package kubesvc

import (
	"cmp"
	"net/netip"
	"slices"
)

// location is where a port can be reached.
type location struct {
	addrs []netip.Addr // empty = at the host that announces
	port  int
	host  string // a label for the first address
}

// locate finds the address at which a port can be reached, and returns false if there is none.
// It prefers the address of an annotation, then a load balancer's, then an external one, then
// the node port: at the virtual IP, which follows the master, else at a Node.
func (t *translation) locate(sv *Service, port ServicePort, w wishes, endpoints []string) (location, bool) {
	for _, addrs := range [][]netip.Addr{w.targets, t.balancerAddrs(sv, endpoints), sv.ExternalIPs} {
		if !w.external {
			addrs = t.onLAN(addrs)
		}
		if addrs = t.order(addrs); len(addrs) == 0 {
			continue
		}
		if addrs[0] == t.place.VIP {
			return location{addrs, port.Port, t.place.VIPHost}, port.Port > 0
		}
		return location{addrs, port.Port, label(sv.Name + "-" + sv.Namespace)}, port.Port > 0
	}
	switch {
	case port.NodePort == 0:
		return location{}, false
	case t.place.VIP.IsValid() && family(sv, t.place.VIP) && t.servesHere(sv, endpoints):
		return location{[]netip.Addr{t.place.VIP}, port.NodePort, t.place.VIPHost}, true
	case len(t.nodes) == 0: // this host runs it, as far as is known
		return location{port: port.NodePort}, true
	}
	name, addr := t.node(sv, endpoints, w.external)
	if !addr.IsValid() {
		return location{}, false
	}
	return location{[]netip.Addr{addr}, port.NodePort, label(name + "-kube")}, true
}

// balancerAddrs returns the addresses of a Service's load balancer. One that lists Nodes, as k3s's ServiceLB does, opens
// its ports on all their addresses, and so on the virtual IP. A master that has just booted is listed only some seconds
// later, and names must not go to another host and back meanwhile.
func (t *translation) balancerAddrs(sv *Service, endpoints []string) []netip.Addr {
	if sv.Class != "" || sv.Pooled || !family(sv, t.place.VIP) {
		return sv.LoadBalancer
	}
	expected := t.self != nil && slices.ContainsFunc(sv.LoadBalancer, t.isNode) && t.servesHere(sv, endpoints) && t.mayBalance(sv)
	if expected && t.place.VIP.IsValid() {
		return append(slices.Clone(sv.LoadBalancer), t.place.VIP)
	}
	return t.withVIP(sv.LoadBalancer)
}

// serviceLBLabels is in the keys of the labels that keep k3s's ServiceLB to some Nodes.
const serviceLBLabels = "svccontroller.k3s.cattle.io/"

// mayBalance reports whether the labels let ServiceLB serve a Service on this host's Node.
func (t *translation) mayBalance(sv *Service) bool {
	const enable = serviceLBLabels + "enablelb"
	own := t.self.Labels
	limited := slices.ContainsFunc(t.nodes, func(n Node) bool { _, has := n.Labels[enable]; return has })
	_, inPool := own["lbpool."+serviceLBLabels+sv.Pool]
	inPool = inPool || sv.Pool == "" || own[serviceLBLabels+"lbpool"] == sv.Pool
	return inPool && (!limited || own[enable] == "true")
}

// withVIP adds the virtual IP to some addresses if this host's own is among them.
func (t *translation) withVIP(addrs []netip.Addr) []netip.Addr {
	if !t.place.VIP.IsValid() || t.place.VIP.Is4() != t.place.Addr.Is4() || !slices.Contains(addrs, t.place.Addr) {
		return addrs
	}
	return append(slices.Clone(addrs), t.place.VIP)
}

// onLAN leaves out public addresses, which are meant for DNS and lead out of the house, unless the hosts have such.
func (t *translation) onLAN(addrs []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool {
		siteBits := 48
		if a.Is4() {
			siteBits = 16
		}
		site := netip.PrefixFrom(a, siteBits)
		hasNode := slices.ContainsFunc(t.nodes, func(n Node) bool { return slices.ContainsFunc(n.Internal, site.Contains) })
		return !a.IsPrivate() && !a.IsLinkLocalUnicast() && !site.Contains(t.place.Addr) && !hasNode
	})
}

func (t *translation) isNode(a netip.Addr) bool {
	return slices.ContainsFunc(t.nodes, func(n Node) bool { return slices.Contains(n.Internal, a) || slices.Contains(n.External, a) })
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
