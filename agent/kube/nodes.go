package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const nodesPath = CoreV1 + "/nodes"

// The marks on the Node of a lost master, and of any host that is said to be off.
const (
	// LostMaster is a label with relevo's name of the host, and an annotation with the reason.
	LostMaster = "relevo.dev/lost-master"
	// taintedBy is an annotation. It says that relevo set the taint and removes it again.
	taintedBy = "relevo.dev/out-of-service"
	// outOfService is the taint by which Kubernetes deletes the pods of a Node that is surely
	// off, and detaches their volumes, at once instead of after some minutes.
	outOfService = "node.kubernetes.io/out-of-service"
)

// serverRoles are the labels that k3s sets to "true" on the Node of a server at each start.
// Many releases set the second one only where the first is missing, so both must go.
var serverRoles = []string{"node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"}

// taint is a taint as a Node has it.
type taint struct {
	Key    string    `json:"key"`
	Value  string    `json:"value,omitempty"`
	Effect string    `json:"effect"`
	Added  time.Time `json:"timeAdded,omitzero"`
}

// taintsWithout returns the taints of a Node without those that have key.
func (n *APINode) taintsWithout(key string) []json.RawMessage {
	return slices.DeleteFunc(slices.Clone(n.Spec.Taints), func(raw json.RawMessage) bool {
		var t taint
		return json.Unmarshal(raw, &t) == nil && t.Key == key
	})
}

// changeTries limits how often changeNode begins anew when something else changed the Node
// meanwhile: a kubelet writes the status of its Node now and then.
const changeTries = 5

// changeNode reads a Node and sends the merge patch that f makes for it; nil = no change is
// needed. It returns false if there is no such Node.
func (c *Client) changeNode(ctx context.Context, name string, f func(*APINode) map[string]any) (bool, error) {
	for try := 1; ; try++ {
		var n APINode
		err := c.Read(ctx, nodesPath+"/"+name, &n)
		if IsNotFound(err) {
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("read the node %s: %w", name, err)
		}
		patch := f(&n)
		if patch == nil {
			return true, nil
		}
		meta, _ := patch["metadata"].(map[string]any)
		meta["resourceVersion"] = n.ResourceVersion // the patch replaces the whole list of taints
		err = c.patchAdmitted(ctx, nodesPath+"/"+name, mergePatch, patch)
		if IsConflict(err) && try < changeTries {
			continue
		}
		if err != nil {
			return false, fmt.Errorf("change the node %s: %w", name, err)
		}
		return true, nil
	}
}

// MarkLost marks the Node called name as that of the lost master host, with the reason. With
// off, which says that the host is surely off, it also adds the taint by which Kubernetes
// moves the pods at once. It returns false if there is no such Node.
func (c *Client) MarkLost(ctx context.Context, name, host, why string, off bool) (bool, error) {
	return c.changeNode(ctx, name, func(n *APINode) map[string]any {
		notes := map[string]any{LostMaster: why}
		patch := map[string]any{"metadata": map[string]any{"labels": map[string]any{LostMaster: host}, "annotations": notes}}
		if off {
			notes[taintedBy] = "true"
			raw, _ := json.Marshal(taint{Key: outOfService, Value: "nodeshutdown", Effect: "NoExecute"}) // of strings: it cannot fail
			patch["spec"] = map[string]any{"taints": append(n.taintsWithout(outOfService), raw)}
		}
		return patch
	})
}

// Unmark removes the marks of MarkLost. It leaves a taint that relevo did not set.
func (c *Client) Unmark(ctx context.Context, name string) error {
	_, err := c.changeNode(ctx, name, func(n *APINode) map[string]any {
		if n.Labels[LostMaster] == "" && n.Annotations[LostMaster] == "" {
			return nil
		}
		patch := map[string]any{"metadata": map[string]any{
			"labels": map[string]any{LostMaster: nil}, "annotations": map[string]any{LostMaster: nil, taintedBy: nil}}}
		if n.Annotations[taintedBy] != "" {
			patch["spec"] = map[string]any{"taints": n.taintsWithout(outOfService)}
		}
		return patch
	})
	return err
}

// taintDiskFailed keeps new pods from a Node whose disk has failed.
const taintDiskFailed = "relevo.dev/disk-failed"

// SetDiskFailed adds that taint to a Node, or removes it.
func (c *Client) SetDiskFailed(ctx context.Context, name string, failed bool) error {
	_, err := c.changeNode(ctx, name, func(n *APINode) map[string]any {
		if n.summary().DiskFailed == failed {
			return nil
		}
		taints := n.taintsWithout(taintDiskFailed)
		if failed {
			raw, _ := json.Marshal(taint{Key: taintDiskFailed, Effect: "NoSchedule"}) // of strings: it cannot fail
			taints = append(taints, raw)
		}
		return map[string]any{"metadata": map[string]any{}, "spec": map[string]any{"taints": taints}}
	})
	return err
}

// Lost returns the names of the marked Nodes, by relevo's names of the hosts.
func (c *Client) Lost(ctx context.Context) (map[string]string, error) {
	var list struct{ Items []APINode }
	if err := c.Read(ctx, nodesPath+"?limit=50&labelSelector="+LostMaster, &list); err != nil {
		return nil, fmt.Errorf("list the nodes of lost masters: %w", err)
	}
	out := map[string]string{}
	for _, n := range list.Items {
		if n.Name == "" || strings.ContainsRune(n.Name, '/') {
			return nil, errors.New("list the nodes of lost masters: a node without a name")
		}
		out[n.Labels[LostMaster]] = n.Name
	}
	return out, nil
}

// Values of serverRoles. A label with another one was set by somebody else, and stays.
const (
	RoleOfK3s     = "true"
	RoleOfKubeadm = ""
)

// Server marks the Node called name as kubeadm marks one with a control plane.
func (c *Client) Server(ctx context.Context, name string) error {
	_, err := c.changeNode(ctx, name, func(n *APINode) map[string]any {
		if _, has := n.Labels[serverRoles[0]]; has {
			return nil
		}
		return map[string]any{"metadata": map[string]any{"labels": map[string]any{serverRoles[0]: RoleOfKubeadm}}}
	})
	return err
}

// NoServer removes the labels with this value by which a server is marked from the Node called name. It
// returns whether there was one; there may be no such Node.
func (c *Client) NoServer(ctx context.Context, name, role string) (bool, error) {
	found := false
	_, err := c.changeNode(ctx, name, func(n *APINode) map[string]any {
		gone := map[string]any{}
		for _, l := range serverRoles {
			if v, has := n.Labels[l]; has && v == role {
				gone[l] = nil
			}
		}
		if found = len(gone) > 0; !found {
			return nil
		}
		return map[string]any{"metadata": map[string]any{"labels": gone}}
	})
	return found && err == nil, err
}
