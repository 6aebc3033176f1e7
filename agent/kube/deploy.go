package kube

import "context"

// NodeRenewed returns when the kubelet of a Node last renewed its lease, by its own clock; "" = never.
func (c *Client) NodeRenewed(ctx context.Context, name string) (string, error) {
	lease, err := c.NodeLease(ctx, name)
	return lease.RenewTime, err
}

// DeleteNode deletes a Node if it is there.
func (c *Client) DeleteNode(ctx context.Context, name string) error {
	return c.Delete(ctx, "/api/v1/nodes/"+name)
}
