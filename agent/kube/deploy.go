package kube

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
)

const dnsScale = "/apis/apps/v1/namespaces/kube-system/deployments/coredns/scale"

// get reads an object. One that is not there leaves the value as it is.
func (c *Client) get(ctx context.Context, path string, into any) error {
	if err := Ask(ctx, c.Core.Get().AbsPath(path), into); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

// Nodes returns the names of all Nodes.
func (c *Client) Nodes(ctx context.Context) (names []string, err error) {
	var list struct {
		Items []struct{ Metadata struct{ Name string } }
	}
	err = c.get(ctx, "/api/v1/nodes", &list)
	for _, n := range list.Items {
		names = append(names, n.Metadata.Name)
	}
	return names, err
}

// NodeRenewed returns when the kubelet of a Node last renewed its lease, by its own clock; "" = never.
func (c *Client) NodeRenewed(ctx context.Context, name string) (string, error) {
	var lease struct{ Spec struct{ RenewTime string } }
	err := c.get(ctx, "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/"+name, &lease)
	return lease.Spec.RenewTime, err
}

// DeleteNode deletes a Node if it is there.
func (c *Client) DeleteNode(ctx context.Context, name string) error {
	if _, err := c.Core.Delete().Resource("nodes").Name(name).Timeout(Timeout).DoRaw(ctx); err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete the node %s: %w", name, err)
	}
	return nil
}

// DNSReplicas returns how many pods the Deployment coredns should have; 0 also if there is none.
func (c *Client) DNSReplicas(ctx context.Context) (int, error) {
	var scale struct{ Spec struct{ Replicas int } }
	err := c.get(ctx, dnsScale, &scale)
	return scale.Spec.Replicas, err
}

// ScaleDNS sets that number.
func (c *Client) ScaleDNS(ctx context.Context, replicas int) error {
	_, err := c.Core.Patch(types.MergePatchType).AbsPath(dnsScale).Body(fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas)).Timeout(Timeout).DoRaw(ctx)
	if err != nil {
		return fmt.Errorf("scale the Deployment coredns: %w", err)
	}
	return nil
}
