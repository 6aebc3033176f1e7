package kube

import (
	"context"
	"fmt"
	"syscall"
	"time"
)

// SocketPriority marks the agent's connections to an API server, so that a firewall rule can tell them from those of
// other programs on its host. Its low bits, which choose a queue, are the default's.
const SocketPriority = 0x72650000

func markSocket(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_PRIORITY, SocketPriority) // a command lacks the right, and the need
	})
}

// RenewGrace makes the node lifecycle controller begin the grace period of each ready Node anew, as its own start does.
//
// The controller takes any change of lastHeartbeatTime for a sign of life, so one second suffices. A controller with
// a stale cache learns of it too: its update of the Node conflicts, and it reads the Node again.
func (c *Client) RenewGrace(ctx context.Context) error {
	var list struct{ Items []APINode }
	if err := c.Get(ctx, nodesPath, &list); err != nil {
		return fmt.Errorf("list the Nodes: %w", err)
	}
	return inParallel(len(list.Items), func(i int) error { return c.advanceHeartbeat(ctx, &list.Items[i]) })
}

func (c *Client) advanceHeartbeat(ctx context.Context, node *APINode) error {
	for _, condition := range node.Status.Conditions {
		if condition.Type != "Ready" || condition.Status != "True" {
			continue
		}
		changed := map[string]any{"type": "Ready", "lastHeartbeatTime": condition.LastHeartbeat.Add(time.Second)}
		patch := map[string]any{"status": map[string]any{"conditions": []any{changed}}}
		if err := c.patchAdmitted(ctx, nodesPath+"/"+node.Name+"/status", strategicPatch, patch); err != nil && !IsNotFound(err) {
			return fmt.Errorf("renew the grace period of the Node %s: %w", node.Name, err)
		}
	}
	return nil
}
