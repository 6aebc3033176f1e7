package kubesvc

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	"relevo.dev/relevo/agent/kube"
)

// A Service of the type LoadBalancer gets addresses that the boards have anyway. kube-proxy takes what arrives
// for such an address and the Service's port, so relevo carries no traffic.

// Assignment gives a Service other addresses than it has.
type Assignment struct {
	*Service
	Addrs []netip.Addr // empty = none
}

// Balance decides on the addresses of the Services that the mode [Balanced] wants. They share them, so a port
// belongs to one Service: to that which has an address already, else to the oldest.
func Balance(v View, p Place, reserved []int) (changes []Assignment, problems []string) {
	t := newTranslation(v, p)
	owners := map[string]string{}
	for _, sv := range slices.SortedStableFunc(slices.Values(v.Services), func(a, b Service) int {
		return cmp.Or(cmp.Compare(min(len(b.LoadBalancer), 1), min(len(a.LoadBalancer), 1)), a.Created.Compare(b.Created), cmp.Compare(a.key(), b.key()))
	}) {
		var addrs []netip.Addr
		if t.claimPorts(&sv, owners, reserved) {
			addrs = t.entrances(&sv)
		}
		if !slices.Equal(addrs, sv.LoadBalancer) {
			changes = append(changes, Assignment{&sv, addrs})
		}
	}
	return changes, t.problems
}

// claimPorts gives a Service all of its ports, or none.
func (t *translation) claimPorts(sv *Service, owners map[string]string, reserved []int) bool {
	key := func(p ServicePort) string { return fmt.Sprintf("%d/%s", p.Port, p.Protocol) }
	for _, p := range sv.Ports {
		owner := owners[key(p)]
		if slices.Contains(reserved, p.Port) {
			owner = "the hosts themselves"
		}
		if owner != "" {
			t.problem(sv, "it gets no address, since port %s belongs to %s: give it another port", key(p), owner)
			return false
		}
	}
	for _, p := range sv.Ports {
		owners[key(p)] = sv.key()
	}
	return true
}

// entrances returns the virtual IP if the master serves the Service, else the addresses of the Nodes that do.
func (t *translation) entrances(sv *Service) (addrs []netip.Addr) {
	var endpoints []string
	for _, e := range t.endpoints[sv.key()] {
		endpoints = append(endpoints, e.Nodes...)
	}
	if t.place.VIP.IsValid() && family(sv, t.place.VIP) && t.servesHere(sv, endpoints) {
		return []netip.Addr{t.place.VIP}
	}
	for _, n := range t.nodes {
		for _, a := range n.Internal {
			if family(sv, a) && !t.down(a) && (!sv.Local || slices.Contains(endpoints, n.Name)) {
				addrs = append(addrs, a)
			}
		}
	}
	return t.order(addrs)
}

// Assign writes addresses into the status of a Service.
func Assign(ctx context.Context, c *kube.Client, a Assignment) error {
	var ingress []map[string]netip.Addr
	for _, addr := range a.Addrs {
		ingress = append(ingress, map[string]netip.Addr{"ip": addr})
	}
	patch := map[string]any{"status": map[string]any{"loadBalancer": map[string]any{"ingress": ingress}}}
	err := c.Write(ctx, http.MethodPatch, kube.CoreV1+"/namespaces/"+a.Namespace+"/services/"+a.Name+"/status", patch)
	switch {
	case err == nil || kube.IsNotFound(err):
		return nil
	case kube.IsForbidden(err):
		return fmt.Errorf("give the Service %s an address: not allowed: apply `relevo kubernetes rbac --load-balancer`", a.key())
	}
	return fmt.Errorf("give the Service %s an address: %w", a.key(), err)
}
