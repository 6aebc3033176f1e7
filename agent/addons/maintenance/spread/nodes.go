package spread

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

// goneAfter is how long a silent candidate keeps its place. That spares a failover or a reboot any change, but the pod
// that waits for it holds up rollouts.
const goneAfter = 10 * time.Minute

type node struct {
	name          string
	candidate     bool // it is to have a pod of each component
	labelled      bool
	isSchedulable bool // it takes pods now
}

func readNodes(ctx context.Context, client *kube.Client, members []gossip.Member) ([]node, error) {
	summaries, err := client.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	var list struct{ Items []kube.APINode }
	if err := client.Get(ctx, nodesPath, &list); err != nil {
		return nil, err
	}
	candidates := candidateNodes(members, summaries, time.Now())
	var nodes []node
	for _, item := range list.Items {
		nodes = append(nodes, node{
			name:          item.Name,
			candidate:     slices.Contains(candidates, item.Name) && !item.CordonedByOperator() && !slices.ContainsFunc(item.Spec.Taints, isReservingTaint),
			labelled:      item.Labels[candidateLabel] != "",
			isSchedulable: item.Ready() && !item.Spec.Unschedulable,
		})
	}
	return nodes, nil
}

func candidateNodes(members []gossip.Member, nodes []kube.Node, now time.Time) (names []string) {
	for _, member := range members {
		n := pods.NodeOf(member, nil, nodes)
		candidate := member.Tags[cluster.TagCandidate] != ""
		if member.Status != gossip.Alive { // this agent may never have seen its tags
			candidate = n.Labels[candidateLabel] != ""
		}
		gone := !n.SilentSince.IsZero() && now.Sub(n.SilentSince) > goneAfter
		if candidate && !gone && n.Name != "" {
			names = append(names, n.Name)
		}
	}
	return names
}

// isReservingTaint reports whether a taint keeps the components away for good. Those of Kubernetes pass, and k3s's manifests
// tolerate the usual two of a server.
func isReservingTaint(raw json.RawMessage) bool {
	var taint struct{ Key, Effect string }
	if err := json.Unmarshal(raw, &taint); err != nil {
		return true
	}
	tolerated := taint.Key == "CriticalAddonsOnly" || (taint.Key == "node-role.kubernetes.io/control-plane" && taint.Effect == "NoSchedule")
	passes := containsAny(taint.Key, "node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "relevo.dev/")
	return !tolerated && !passes && taint.Effect != "PreferNoSchedule"
}

// relabel corrects the labels of the candidates, or those of the other Nodes.
func relabel(ctx context.Context, client *kube.Client, nodes []node, candidates bool) error {
	var value any
	if candidates {
		value = "true"
	}
	for _, n := range nodes {
		if n.candidate != candidates || n.labelled == candidates {
			continue
		}
		if err := client.Merge(ctx, nodesPath+"/"+n.name, object{"metadata": object{"labels": object{candidateLabel: value}}}, nil); err != nil {
			return fmt.Errorf("label the Node %s: %w", n.name, err)
		}
	}
	return nil
}
