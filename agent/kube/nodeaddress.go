package kube

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// internalIPv4 returns an invalid address if the Node has none.
func (n *APINode) internalIPv4() netip.Addr {
	for _, entry := range n.Status.Addresses {
		if a, err := netip.ParseAddr(entry.Address); err == nil && a.Is4() && entry.Type == "InternalIP" {
			return a
		}
	}
	return netip.Addr{}
}

// readdress replaces a Node's internal IPv4 address, also in the annotations from which k3s's cloud controller would restore it.
func (c *Client) readdress(ctx context.Context, node *APINode, address netip.Addr) error {
	old := node.internalIPv4().String()
	addresses := slices.Clone(node.Status.Addresses)
	for i := range addresses {
		if addresses[i].Address == old && strings.HasSuffix(addresses[i].Type, "IP") {
			addresses[i].Address = address.String()
		}
	}
	annotations := map[string]string{}
	for _, key := range []string{"k3s.io/internal-ip", "k3s.io/external-ip", "alpha.kubernetes.io/provided-node-ip"} {
		list := strings.Split(node.Annotations[key], ",")
		if i := slices.Index(list, old); i >= 0 {
			list[i] = address.String()
			annotations[key] = strings.Join(list, ",")
		}
	}
	patch := map[string]any{"metadata": map[string]any{"annotations": annotations}, "status": map[string]any{"addresses": addresses}}
	if err := c.Merge(ctx, "/api/v1/nodes/"+node.Name+"/status", patch, nil); err != nil {
		return fmt.Errorf("change the address of the Node %s: %w", node.Name, err)
	}
	return nil
}
