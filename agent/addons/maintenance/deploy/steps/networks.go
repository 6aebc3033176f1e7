package steps

import (
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/controlplane/k3s"
)

// clusterNetworks returns the pod network and the service network of a server with these settings.
func clusterNetworks(s *k3s.Settings) (pods, services *plan.Network) {
	pods = &plan.Network{Prefix: firstIPv4(s.Get("cluster-cidr")), Set: s.From("cluster-cidr") != ""}
	// The address of the cluster's DNS has to be in the service network.
	services = &plan.Network{Prefix: firstIPv4(s.Get("service-cidr")), Set: s.From("service-cidr") != "" || s.From("cluster-dns") != ""}
	return pods, services
}

func firstIPv4(list string) netip.Prefix {
	for text := range strings.SplitSeq(list, ",") {
		if prefix, err := netip.ParsePrefix(text); err == nil && prefix.Addr().Is4() {
			return prefix.Masked()
		}
	}
	return netip.Prefix{}
}

// privateRoutes returns the private networks to which this host has a route in any table, or in which it has a name
// server. A router of a mesh has thousands of routes, so each is widened to the /16 that a plan deals in.
func privateRoutes() (networks []netip.Prefix) {
	seen := map[netip.Prefix]bool{}
	add := func(text string) {
		prefix, err := netip.ParsePrefix(text)
		if err != nil || !prefix.Addr().Is4() || !prefix.Addr().IsPrivate() {
			return
		}
		prefix = netip.PrefixFrom(prefix.Addr(), min(prefix.Bits(), 16)).Masked()
		if !seen[prefix] {
			seen[prefix] = true
			networks = append(networks, prefix)
		}
	}
	routes, _ := netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{}, netlink.RT_FILTER_TABLE) // the plan still has the LANs
	for _, route := range routes {
		add(route.Dst.String())
	}
	for line := range strings.Lines(step.ReadText("/etc/resolv.conf") + "\n" + step.ReadText("/run/systemd/resolve/resolv.conf")) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "nameserver" {
			add(fields[1] + "/32")
		}
	}
	return networks
}
