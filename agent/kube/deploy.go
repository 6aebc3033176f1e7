package kube

import (
	"context"
	"fmt"
	"net/http"
)

const dnsScale = "/apis/apps/v1/namespaces/kube-system/deployments/coredns/scale"

// NodeRenewed returns when the kubelet of a Node last renewed its lease, by its own clock; "" = never.
func (c *Client) NodeRenewed(ctx context.Context, name string) (string, error) {
	lease, err := c.NodeLease(ctx, name)
	return lease.RenewTime, err
}

// DeleteNode deletes a Node if it is there.
func (c *Client) DeleteNode(ctx context.Context, name string) error {
	return c.Delete(ctx, "/api/v1/nodes/"+name)
}

// DNSReplicas returns how many pods the Deployment coredns should have; 0 also if there is none.
func (c *Client) DNSReplicas(ctx context.Context) (int, error) {
	var scale struct{ Spec struct{ Replicas int } }
	err := c.Get(ctx, dnsScale, &scale)
	return scale.Spec.Replicas, err
}

// ScaleDNS sets that number.
func (c *Client) ScaleDNS(ctx context.Context, replicas int) error {
	err := c.Write(ctx, http.MethodPatch, dnsScale, map[string]any{"spec": map[string]int{"replicas": replicas}})
	if err != nil {
		return fmt.Errorf("scale the Deployment coredns: %w", err)
	}
	return nil
}
