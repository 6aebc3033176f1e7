package readiness

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
)

// lookupTimeout keeps a DNS server that is down from delaying the other checks.
const lookupTimeout = 2 * time.Second

// inspectEndpoint checks where the nodes and operators of a kubeadm cluster look for the API. Each master advertises
// its own address there, and the next one takes it out; so only the endpoint matters.
func (c *Checker) inspectEndpoint(ctx context.Context) []controlplane.Obstacle {
	server := kubeadm.Endpoint(kubeadm.Dir)
	if server.Host == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	resolved, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", server.Hostname()) // an outage of DNS is no finding
	members := c.cluster.KnownMembers()
	if owner, err := kubeadm.Owner(kubeadm.Dir); err == nil { // Kubernetes may use another name or network than gossip
		members = append(slices.Clip(members), gossip.Member{Node: owner.Name, Addr: owner.Address.String()})
	}
	vip := netip.AddrPortFrom(c.cluster.VIP(), uint16(c.cluster.Config.Candidate.VIP.Port))
	return judgeEndpoint(server, resolved, vip, members)
}

// judgeEndpoint warns of an endpoint that a failover leaves behind. A name that leads neither to the virtual IP nor
// to a member may be a load balancer, and is its owner's business.
func judgeEndpoint(server *url.URL, resolved []netip.Addr, vip netip.AddrPort, members []gossip.Member) []controlplane.Obstacle {
	const move = "on the master: sudo relevo kubernetes endpoint move"
	host := server.Hostname()
	if slices.ContainsFunc(resolved, func(a netip.Addr) bool { return a.Unmap() == vip.Addr() }) {
		port := cmp.Or(server.Port(), "443")
		if port == strconv.Itoa(int(vip.Port())) {
			return nil
		}
		return []controlplane.Obstacle{{Do: move,
			What: fmt.Sprintf("Kubernetes uses port %s of %s, and the API listens on %d: relevo moves no proxy, so nodes may lose the API at a failover", port, host, vip.Port())}}
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return []controlplane.Obstacle{{Do: move,
			What: fmt.Sprintf("Kubernetes uses %s, an address of one host, and not the virtual IP %s: nodes would lose the API with that host", host, vip.Addr())}}
	}
	if !namesMember(host, resolved, members) {
		return nil
	}
	return []controlplane.Obstacle{{
		What: fmt.Sprintf("Kubernetes uses %s, a name of one host, and not the virtual IP %s: nodes would lose the API with that host", host, vip.Addr()),
		Do:   fmt.Sprintf("give that name the address %s for all nodes, or %s --replace-name", vip.Addr(), move)}}
}

func namesMember(name string, resolved []netip.Addr, members []gossip.Member) bool {
	label, _, _ := strings.Cut(name, ".")
	for _, m := range members {
		if len(resolved) == 0 && strings.EqualFold(label, m.Node) { // such as pi1.local: Go's resolver has no mDNS
			return true
		}
		if slices.ContainsFunc(resolved, func(a netip.Addr) bool { return a.Unmap().String() == m.Addr }) {
			return true
		}
	}
	return slices.ContainsFunc(resolved, netip.Addr.IsLoopback) // Debian gives the host's own name 127.0.1.1
}
