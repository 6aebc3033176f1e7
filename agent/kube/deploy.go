package kube

import (
	"context"
	"fmt"
)

// NodeRenewed returns when the kubelet of a Node last renewed its lease, by its own clock; "" = never.
func (c *Client) NodeRenewed(ctx context.Context, name string) (string, error) {
	lease, err := c.NodeLease(ctx, name)
	return lease.RenewTime, err
}

// DeleteNode deletes a Node if it is there.
func (c *Client) DeleteNode(ctx context.Context, name string) error {
	return c.Delete(ctx, "/api/v1/nodes/"+name)
}

// CreateNode creates a Node for a kubelet to take over, unless it is there. It fails while a former one is being deleted.
func (c *Client) CreateNode(ctx context.Context, name string) error {
	err := c.Create(ctx, nodesPath, map[string]any{"metadata": map[string]any{"name": name}}, nil)
	if !IsAlreadyExists(err) {
		return err
	}
	var node struct {
		Metadata struct{ DeletionTimestamp string }
	}
	if err := c.Get(ctx, nodesPath+"/"+name, &node); err != nil || node.Metadata.DeletionTimestamp == "" {
		return err
	}
	return fmt.Errorf("the former Node %s is still being deleted", name)
}
