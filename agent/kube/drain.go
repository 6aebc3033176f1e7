package kube

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
)

// cordonAnnotation marks a cordon as relevo's. An operator's cordon is never removed.
const cordonAnnotation = "relevo.dev/cordoned"

// stuckAfter is how long after its grace period a terminating pod still holds up a drain.
const stuckAfter = time.Minute

// MaintainNode applies a request to a Node, and returns its state. It does not wait for pods. A drain spares the
// pods with the UIDs in staying.
func (c *Client) MaintainNode(ctx context.Context, req api.NodeRequest, staying ...string) (state api.NodeState, err error) {
	var node APINode
	if err := c.Get(ctx, "/api/v1/nodes/"+req.Name, &node); err != nil {
		return state, err
	}
	if node.ResourceVersion == "" { // the host is not a Node
		return state, nil
	}
	state.Boot = node.Status.NodeInfo.BootID
	state.Ready = node.Ready()
	state.Address = node.internalIPv4()
	state.Held = node.CordonedByOperator()
	switch {
	case req.Address.Is4():
		err = c.readdress(ctx, &node, req.Address)
	case req.Uncordon && node.Annotations[cordonAnnotation] != "":
		err = c.setCordon(ctx, req.Name, nil, false)
	case req.Cordons() && !node.Spec.Unschedulable:
		err = c.setCordon(ctx, req.Name, "for maintenance", true)
	}
	if err != nil {
		return state, err
	}
	if req.Drain {
		err = c.evictPods(ctx, req, staying, &state)
	} else if req.Workloads {
		state.Workloads, err = c.workloads(ctx, req.Name)
	}
	return state, err
}

// CordonedByOperator reports whether the Node has a cordon that is not relevo's.
func (n *APINode) CordonedByOperator() bool {
	return n.Spec.Unschedulable && n.Annotations[cordonAnnotation] == ""
}

// setCordon cordons or uncordons a Node. A nil annotation is deleted.
func (c *Client) setCordon(ctx context.Context, node string, annotation any, unschedulable bool) error {
	patch := map[string]any{
		"metadata": map[string]any{"annotations": map[string]any{cordonAnnotation: annotation}},
		"spec":     map[string]any{"unschedulable": unschedulable},
	}
	if err := c.Merge(ctx, "/api/v1/nodes/"+node, patch, nil); err != nil {
		return fmt.Errorf("change the cordon of the Node %s: %w", node, err)
	}
	return nil
}

// evictPods evicts the pods that a controller would recreate elsewhere, and adds those worth waiting for to state.
func (c *Client) evictPods(ctx context.Context, req api.NodeRequest, staying []string, state *api.NodeState) error {
	var pods struct{ Items []Pod }
	if err := c.Get(ctx, "/api/v1/pods?fieldSelector=status.phase!=Failed,status.phase!=Succeeded,spec.nodeName="+req.Name, &pods); err != nil {
		return err
	}
	for _, pod := range pods.Items {
		meta := pod.Metadata
		if pod.boundToNode() || slices.Contains(staying, meta.UID) || len(req.Only) > 0 && !slices.Contains(req.Only, meta.UID) {
			continue
		}
		reason := "terminating"
		if meta.DeletionTimestamp == "" {
			if err := c.Evict(ctx, meta.Namespace, meta.Name); err != nil {
				reason = strings.TrimSuffix(err.Error(), ".")
			}
		}
		// A dead kubelet confirms no termination, and a reboot may be what fixes it.
		if !state.Ready || pod.stuckTerminating() {
			continue
		}
		state.Remaining = append(state.Remaining, meta.Namespace+"/"+meta.Name+": "+reason)
		state.RemainingUIDs = append(state.RemainingUIDs, meta.UID)
	}
	return nil
}

// Evict deletes a pod, if it is there and its disruption budget allows that.
func (c *Client) Evict(ctx context.Context, namespace, name string) error {
	return c.evict(ctx, namespace, name, "")
}

// CheckEviction returns the error that [Client.Evict] would return, and changes nothing.
func (c *Client) CheckEviction(ctx context.Context, namespace, name string) error {
	return c.evict(ctx, namespace, name, "?dryRun=All")
}

func (c *Client) evict(ctx context.Context, namespace, name, query string) error {
	eviction := map[string]any{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": map[string]string{"name": name, "namespace": namespace}}
	err := c.Create(ctx, "/api/v1/namespaces/"+namespace+"/pods/"+name+"/eviction"+query, eviction, nil)
	if IsNotFound(err) {
		return nil
	}
	return err
}

func (p Pod) stuckTerminating() bool {
	graceEnd, err := time.Parse(time.RFC3339, p.Metadata.DeletionTimestamp)
	return err == nil && time.Since(graceEnd) > stuckAfter
}

// controller returns what recreates a pod. For a static pod, or one without a controller, that is the pod itself.
func (p Pod) controller() (kind, name string) {
	for _, owner := range p.Metadata.OwnerReferences {
		// A ReplicaSet owns a pod without controlling it while the pod is replaced ahead of a drain.
		if owner.Kind == "ReplicaSet" || (owner.Controller && owner.Kind != "Node") {
			return owner.Kind, owner.Name
		}
	}
	return "Pod", p.Metadata.Name
}

// boundToNode reports whether no other Node would get a replacement of the pod.
func (p Pod) boundToNode() bool {
	kind, _ := p.controller()
	return kind == "Pod" || kind == "DaemonSet"
}
