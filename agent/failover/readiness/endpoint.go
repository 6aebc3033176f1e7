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

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/kube"
)

// lookupTimeout keeps a DNS server that is down from delaying the other checks.
const lookupTimeout = 2 * time.Second

// inspectEndpoint checks the endpoint at which the nodes and operators of a kubeadm cluster look for the API. The
// advertised address needs no check: with kubeadm each master advertises its own, and the next master removes it.
func (c *Checker) inspectEndpoint(ctx context.Context) []controlplane.Obstacle {
	if found := c.inspectServer(ctx, kubeadm.Endpoint(kubeadm.Dir)); found != nil {
		return found
	}
	// admin.conf may have been edited to bypass a proxy that the nodes still use, so check the cluster's setting too.
	server := c.clusterEndpoint(ctx)
	if port := server.Port(); port != "" && port != strconv.Itoa(c.cluster.Config.Candidate.VIP.Port) {
		return c.inspectServer(ctx, server)
	}
	return nil
}

// clusterEndpoint returns kubeadm's controlPlaneEndpoint, which is empty if it cannot be read.
func (c *Checker) clusterEndpoint(ctx context.Context) *url.URL {
	client, err := kube.OpenMaster(c.cluster.Config.Candidate.ControlPlane.API)
	if err != nil {
		return &url.URL{}
	}
	defer client.Close()
	var object kube.APIConfigMap
	var settings struct {
		Endpoint string `yaml:"controlPlaneEndpoint"`
	}
	if client.Get(ctx, kube.CoreV1+"/namespaces/kube-system/configmaps/kubeadm-config", &object) != nil ||
		yaml.Unmarshal([]byte(object.Data["ClusterConfiguration"]), &settings) != nil {
		return &url.URL{}
	}
	return &url.URL{Host: settings.Endpoint}
}

// EndpointObstacles returns what a change of this master would break for the clients of a kubeadm cluster.
func (c *Checker) EndpointObstacles(ctx context.Context) []controlplane.Obstacle {
	if c.host == nil || !c.cluster.VIP().IsValid() || !traits(c.cluster.Config.Candidate.ControlPlane.Kind).Pods {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	return c.inspectEndpoint(ctx)
}

// inspectServer resolves the name of an API endpoint, and returns an obstacle if it would not work after a failover.
func (c *Checker) inspectServer(ctx context.Context, server *url.URL) []controlplane.Obstacle {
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

// judgeEndpoint warns of an endpoint that would not lead to the next master: the virtual IP with a wrong port, any other
// IP address, or a member's name. Any other name may be a load balancer, and gets no warning.
func judgeEndpoint(server *url.URL, resolved []netip.Addr, vip netip.AddrPort, members []gossip.Member) []controlplane.Obstacle {
	const move = "on the master: sudo relevo kubernetes endpoint move"
	host := server.Hostname()
	if slices.ContainsFunc(resolved, func(a netip.Addr) bool { return a.Unmap() == vip.Addr() }) {
		port := cmp.Or(server.Port(), "443")
		if port == strconv.Itoa(int(vip.Port())) {
			return nil
		}
		what := fmt.Sprintf("Kubernetes uses port %s of %s, and the API listens on %d: "+
			"relevo moves no proxy, so nodes may lose the API at a failover", port, host, vip.Port())
		return []controlplane.Obstacle{{What: what, Do: move}}
	}
	if _, err := netip.ParseAddr(host); err == nil {
		what := fmt.Sprintf("Kubernetes uses %s, an address of one host, and not the virtual IP %s: "+
			"nodes would lose the API with that host", host, vip.Addr())
		return []controlplane.Obstacle{{What: what, Do: move}}
	}
	if !refersToMember(host, resolved, members) {
		return nil
	}
	return []controlplane.Obstacle{{
		What: fmt.Sprintf("Kubernetes uses %s, a name of one host, and not the virtual IP %s: "+
			"nodes would lose the API with that host", host, vip.Addr()),
		Do: fmt.Sprintf("give that name the address %s for all nodes, or %s --replace-name", vip.Addr(), move),
	}}
}

// refersToMember reports whether a host name, which resolves to the addresses in resolved, stands for a single member.
func refersToMember(name string, resolved []netip.Addr, members []gossip.Member) bool {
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
