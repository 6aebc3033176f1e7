package status

import (
	"context"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Kubelets and Nodes are queried only when somebody asks for the status, so an idle cluster does no work for them.
const (
	kubeletPatience = 300 * time.Millisecond // a fifth of cluster.SummaryLimit
	nodesPatience   = time.Second
)

// summaryRequest asks for the parts of a [Summary] that take time.
type summaryRequest struct {
	Kubelet bool `json:"kubelet,omitempty"`
}

// kubeNode is a Node as the master's API has it.
type kubeNode struct {
	Name       string `json:"name"`
	Address    string `json:"address,omitempty"`
	NotReady   string `json:"not_ready,omitempty"`   // why; "" = it is Ready, or may still become so after a change of the master
	SecondNode string `json:"second_node,omitempty"` // see [kube.Node.SecondNode]
}

// kubelet describes the unit that makes this host a Node.
func (r *Reporter) kubelet(ctx context.Context) host.Kubelet {
	inspect := r.parts.Kubelet
	cfg := r.cluster.Config
	if inspect == nil && r.cluster.Simulated {
		return host.Kubelet{}
	}
	if inspect == nil {
		inspect = host.InspectKubelet
	}
	phase := r.cluster.Phase()
	entering := phase != lease.Master && r.parts.Mastership.StandbyUnitsPending()
	k := inspect(ctx, cfg.Candidate, phase == lease.Master)
	switch {
	case phase != r.cluster.Phase(), entering && k.State == host.KubeletStopped:
		k.State = host.KubeletChanging
	case k.State == host.KubeletAbsent:
		// The units of a deployment have known names. Without its marker, the Node's condition decides.
		if deploy := r.parts.Features.Deploy; deploy != nil && deploy.IsWorker() {
			k.State = host.KubeletStopped
		}
	}
	return k
}

// askMaster adds the Nodes and the workloads, if a master serves. routine means that no person asks.
func (r *Reporter) askMaster(ctx context.Context, in *observations, routine bool) {
	master := in.master()
	if !master.ServesAPI() {
		return
	}
	var wg sync.WaitGroup
	if workloads := r.parts.Features.Workloads; workloads != nil {
		wg.Go(func() { in.own.Workloads = workloads.Summary(ctx, routine) })
	}
	in.nodes = r.askNodes(ctx, master)
	wg.Wait()
	if summary := in.own.Workloads; summary != nil && len(summary.Affected) > 0 {
		in.past = r.readPast(ctx, in.members)
	}
}

// askNodes returns the Nodes of Kubernetes; none if the master does not answer.
func (r *Reporter) askNodes(ctx context.Context, master *api.Master) []kubeNode {
	ctx, cancel := context.WithTimeout(ctx, cluster.SummaryLimit)
	defer cancel()
	if master.Node == r.node {
		return r.nodes.Get(ctx, nodesPatience, r.listNodes)
	}
	var nodes []kubeNode
	if err := r.cluster.Port.PostJSON(ctx, master.Node, PathNodes, cluster.Empty{}, &nodes); err != nil {
		r.cluster.Log.Debug("cannot ask the master for the Nodes", "err", err)
		return nil
	}
	sanitize.All(&nodes, sanitize.MaxItems)
	return nodes
}

func (r *Reporter) handleNodes(ctx context.Context, _ string, _ cluster.Empty) ([]kubeNode, error) {
	return r.nodes.Get(ctx, nodesPatience, r.listNodes), nil
}

func (r *Reporter) readNodes(ctx context.Context) ([]kube.Node, error) {
	if view := r.parts.Features.View; view != nil {
		if all, ok := view.Nodes(ctx); ok {
			return all, nil
		}
	}
	return r.host.Kubernetes.Nodes(ctx)
}

func (r *Reporter) listNodes(ctx context.Context) (nodes []kubeNode) {
	if r.host == nil || r.host.Kubernetes == nil || r.cluster.Phase() != lease.Master {
		return nil
	}
	all, err := r.readNodes(ctx)
	if err != nil {
		r.cluster.WarnOnce("cannot list the Nodes, so the status omits those that are NotReady", err)
		return nil
	}
	settled := r.parts.Mastership.ServingFor() >= host.KubeletGrace
	for _, n := range all {
		node := kubeNode{Name: n.Name, Address: n.Address, SecondNode: n.SecondNode}
		if settled {
			node.NotReady = sanitize.Line(n.NotReady, 300)
		}
		nodes = append(nodes, node)
	}
	return nodes
}
