package kube

import (
	"context"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// cordoned is the annotation of a Node whose cordon is relevo's. A person's cordon stays.
const cordoned = "relevo.dev/cordoned"

// TendNode carries out an order for a Node. It does not wait for pods.
func (c *Client) TendNode(ctx context.Context, o api.NodeOrder) (s api.NodeState, err error) {
	var n struct {
		Metadata struct {
			ResourceVersion string
			Annotations     map[string]string
		}
		Spec   struct{ Unschedulable bool }
		Status struct {
			Conditions []struct{ Type, Status string }
			NodeInfo   struct{ BootID string }
		}
	}
	path := "/api/v1/nodes/" + o.Name
	if err := c.Get(ctx, path, &n); err != nil || n.Metadata.ResourceVersion == "" {
		return s, err
	}
	s.Ready, s.Boot = slices.Contains(n.Status.Conditions, struct{ Type, Status string }{"Ready", "True"}), n.Status.NodeInfo.BootID
	set := func(note, closed any) error {
		return c.Merge(ctx, path, map[string]any{"metadata": map[string]any{"annotations": map[string]any{cordoned: note}}, "spec": map[string]any{"unschedulable": closed}}, nil)
	}
	switch {
	case o.Open && n.Metadata.Annotations[cordoned] != "":
		err = set(nil, nil)
	case o.Drain && !n.Spec.Unschedulable:
		err = set("for a restart", true)
	}
	if o.Drain && err == nil {
		s.Left, err = c.evict(ctx, o.Name)
	}
	return s, err
}

// evict asks the pods of a Node to leave, and returns those that are still there. Those that would not be made again
// elsewhere stay: of a DaemonSet, of the kubelet, or of nobody.
func (c *Client) evict(ctx context.Context, node string) (left []string, err error) {
	type owner struct{ Kind string }
	var pods struct {
		Items []struct {
			Metadata struct {
				Name, Namespace, DeletionTimestamp string
				OwnerReferences                    []owner
			}
		}
	}
	err = c.Get(ctx, "/api/v1/pods?fieldSelector=status.phase!=Failed,status.phase!=Succeeded,spec.nodeName="+node, &pods)
	for _, p := range pods.Items {
		m, why := p.Metadata, "it is ending"
		if len(m.OwnerReferences) == 0 || slices.Contains(m.OwnerReferences, owner{"DaemonSet"}) || slices.Contains(m.OwnerReferences, owner{"Node"}) {
			continue
		}
		if m.DeletionTimestamp == "" {
			eviction := map[string]any{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": map[string]string{"name": m.Name, "namespace": m.Namespace}}
			if err := c.Create(ctx, "/api/v1/namespaces/"+m.Namespace+"/pods/"+m.Name+"/eviction", eviction, nil); err != nil && !IsNotFound(err) {
				why = strings.TrimSuffix(err.Error(), ".")
			}
		}
		left = append(left, m.Namespace+"/"+m.Name+": "+why)
	}
	return left, err
}
