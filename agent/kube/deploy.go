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
func (c *Client) CreateNode(ctx context.Context, name string, labels map[string]string) error {
	// A new kubelet may compare its pods with this before it has reported its own capacity, and ends those that do not fit.
	room := map[string]string{"pods": "1k", "cpu": "1k", "memory": "1Pi", "ephemeral-storage": "1Pi"}
	err := c.Create(ctx, nodesPath, map[string]any{
		"metadata": map[string]any{"name": name, "labels": labels},
		"status":   map[string]any{"capacity": room, "allocatable": room},
	}, nil)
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
