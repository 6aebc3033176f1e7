package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
)

const (
	// fencedBoot is an annotation with the last boot of a Node that was silenced for good. It outlives the taint.
	fencedBoot = "relevo.dev/fenced-boot"
	// byFence is the value of taintedBy while nobody has said that the host is off.
	byFence = "fence"
)

// IsFenced reports whether the boot that the Node's kubelet last reported will never be heard again.
func (n Node) IsFenced() bool { return n.FencedBoot != "" && n.FencedBoot == n.Boot }

// ToleratesOutOfService reports whether a pod stays on a Node that is out of service.
func (p Placement) ToleratesOutOfService() bool {
	return slices.ContainsFunc(p.Tolerations, func(t Toleration) bool {
		return (t.Key == "" || t.Key == outOfService) && (t.Effect == "" || t.Effect == "NoExecute")
	})
}

// MarkFenced is [Client.MarkOff] for a host of which one boot is silent for good. It fails if the kubelet has reported
// another. It also deletes the pods, for which Kubernetes would take up to 20 s more.
func (c *Client) MarkFenced(ctx context.Context, name, host, boot string) error {
	pods, err := c.NodePods(ctx, name) // Before the mark, so that none is of a later boot.
	if err != nil {
		return err
	}
	err = c.pastWebhooks(ctx, name, host, func() error {
		sameBoot := false
		_, err := c.changeNode(ctx, name, func(n *APINode) map[string]any {
			if sameBoot = n.Status.NodeInfo.BootID == boot; !sameBoot {
				return nil
			}
			return n.fencePatch(host)
		})
		if err == nil && !sameBoot {
			return fmt.Errorf("%s has booted, and may run its pods again", host)
		}
		return err
	})
	if err != nil {
		return err
	}
	return inParallel(len(pods), func(i int) error {
		if pods[i].Spec.ToleratesOutOfService() {
			return nil
		}
		return c.deletePod(ctx, pods[i].path(), map[string]any{"gracePeriodSeconds": 0, "preconditions": map[string]string{"uid": pods[i].UID}})
	})
}

// fencePatch leaves a taint that says more: that the host is off.
func (n *APINode) fencePatch(host string) map[string]any {
	notes := map[string]any{fencedBoot: n.Status.NodeInfo.BootID}
	if n.summary().Off {
		return map[string]any{"metadata": map[string]any{"annotations": notes}}
	}
	notes[LostMaster] = "silent, since its lease was revoked"
	notes[taintedBy] = byFence
	raw, _ := json.Marshal(taint{Key: outOfService, Value: "nodeshutdown", Effect: "NoExecute"}) // of strings: it cannot fail
	return map[string]any{
		"metadata": map[string]any{"labels": map[string]any{LostMaster: host}, "annotations": notes},
		"spec":     map[string]any{"taints": append(n.taintsWithout(outOfService), raw)},
	}
}
