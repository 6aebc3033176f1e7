package plan

import (
	"fmt"
	"net/netip"
	"slices"
)

// Network is the pod network or the service network of a k3s server.
type Network struct {
	Prefix netip.Prefix `json:"prefix,omitzero"` // for IPv4; invalid = it has only IPv6
	Set    bool         `json:"set,omitempty"`   // it follows from the operator's settings
}

// clusterNetwork is one of the two networks in a plan.
type clusterNetwork struct {
	name, setting string
	prefix        netip.Prefix
	replaces      string // the default, and why it does not fit; "" = the plan changes nothing
}

// override returns what the first server has to be told; invalid = nothing.
func (n clusterNetwork) override() netip.Prefix {
	if n.replaces == "" {
		return netip.Prefix{}
	}
	return n.prefix
}

func (n clusterNetwork) String() string {
	if !n.prefix.IsValid() {
		return ""
	}
	return n.prefix.String()
}

// chooseNetworks keeps the pod and service networks apart from the networks of the hosts: a node cannot reach an outside
// address within them. Those of a cluster that exists cannot be changed.
func (d *Draft) chooseNetworks() {
	m := d.master
	isNew := !m.Server && !m.Candidate
	d.pods = clusterNetwork{name: "pod network", setting: "cluster-cidr"}
	d.services = clusterNetwork{name: "service network", setting: "service-cidr"}
	if m.Pods == nil || m.Services == nil { // The host does not answer, or has another Kubernetes.
		return
	}
	d.pods.prefix, d.services.prefix = m.Pods.Prefix, m.Services.Prefix
	d.fitNetwork(&d.pods, isNew, m.Pods.Set)
	d.fitNetwork(&d.services, isNew, m.Services.Set)
}

func (d *Draft) fitNetwork(n *clusterNetwork, isNew, set bool) {
	if conflict := d.conflict(n.prefix, reachableNetworks); conflict != "" && isNew && !set {
		if free := d.freeNetwork(); free.IsValid() {
			n.replaces = fmt.Sprintf("k3s's default %s overlaps %s", n.prefix, conflict)
			n.prefix = free
		}
	}
	conflict := d.conflict(n.prefix, attachedNetworks)
	switch {
	case conflict == "":
	case isNew:
		d.refuse("the %s %s overlaps %s: set %s to an unused network in the settings of k3s on %s, in /etc/rancher/k3s", n.name, n.prefix, conflict, n.setting, d.master.Node)
	default:
		d.warnings = append(d.warnings, fmt.Sprintf("the cluster's %s %s overlaps %s, so nodes may lose addresses in it: give that LAN another network", n.name, n.prefix, conflict))
	}
}

func attachedNetworks(b *Board) []netip.Prefix { return b.Networks }

func reachableNetworks(b *Board) []netip.Prefix { return slices.Concat(b.Networks, b.Routes) }

// conflict names a network of a host that overlaps a prefix; "" = there is none.
func (d *Draft) conflict(prefix netip.Prefix, networksOf func(*Board) []netip.Prefix) string {
	for i := range d.Boards {
		for _, network := range networksOf(&d.Boards[i]) {
			if network.Overlaps(prefix) {
				return fmt.Sprintf("the network %s of %s", network.Masked(), d.Boards[i].Node)
			}
		}
	}
	return ""
}

// freeNetwork returns a private /16 that nothing uses; invalid = there is none. Community networks and VPNs route all of
// 10.0.0.0/8. Docker takes its networks from 172.17.0.0 upwards, so those are tried from the other end.
func (d *Draft) freeNetwork() netip.Prefix {
	var candidates [][4]byte
	for second := byte(52); second < 96; second++ {
		candidates = append(candidates, [4]byte{10, second})
	}
	for second := byte(31); second >= 16; second-- {
		candidates = append(candidates, [4]byte{172, second})
	}
	for _, address := range candidates {
		prefix := netip.PrefixFrom(netip.AddrFrom4(address), 16)
		if d.conflict(prefix, reachableNetworks) == "" && !prefix.Overlaps(d.pods.prefix) && !prefix.Overlaps(d.services.prefix) {
			return prefix
		}
	}
	return netip.Prefix{}
}
