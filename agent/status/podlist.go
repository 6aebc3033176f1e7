package status

import (
	"cmp"
	"context"
	"errors"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
)

// maxPods keeps the master's response below its limit of 1 MiB, also with the longest names.
const maxPods = 1500

var errNoMaster = errors.New("no master serves")

// Pods asks the master which pods run where. A cluster without one is a normal state, and no error.
func (r *Reporter) Pods(ctx context.Context) (api.Pods, error) {
	pods, err := r.askPods(ctx)
	if err != nil {
		pods = api.Pods{Unknown: sanitize.Line(err.Error(), sanitize.MaxText)}
	}
	if pods.Pods == nil {
		pods.Pods = []api.Pod{}
	}
	return pods, nil
}

func (r *Reporter) askPods(ctx context.Context) (pods api.Pods, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*cluster.SummaryLimit)
	defer cancel()
	if r.cluster.Phase() == lease.Master {
		return r.handlePods(ctx, r.node, cluster.Empty{})
	}
	view, err := r.cluster.AgreedView(ctx)
	if err != nil {
		return pods, err
	}
	if m, known := r.cluster.Member(view.Holder); !known || view.Released || m.Status != gossip.Alive {
		return pods, errNoMaster
	}
	err = r.cluster.Port.PostJSON(ctx, view.Holder, PathPods, cluster.Empty{}, &pods)
	sanitize.All(&pods, maxPods)
	return pods, err
}

func (r *Reporter) handlePods(ctx context.Context, _ string, _ cluster.Empty) (api.Pods, error) {
	if r.cluster.Phase() != lease.Master || r.cluster.Simulated {
		return api.Pods{}, errNoMaster
	}
	client, err := kube.OpenMaster(r.cluster.Config.Candidate.ControlPlane.API)
	if err != nil {
		return api.Pods{}, err
	}
	defer client.Close()
	nodes, err := client.NodeList(ctx)
	if err != nil {
		return api.Pods{}, err
	}
	pods, err := client.Pods(ctx, "", "")
	return placePods(pods, nodes, r.cluster.KnownMembers()), err
}

// placePods names the host of each pod. A Node may have another name than its member, and then its address tells.
func placePods(pods []kube.Pod, nodes []kube.Node, members []gossip.Member) (out api.Pods) {
	in := observations{members: members}
	for _, n := range nodes {
		in.nodes = append(in.nodes, kubeNode{Name: n.Name, Address: n.Address})
	}
	hosts := map[string]string{}
	for _, n := range in.nodes {
		hosts[n.Name] = in.memberOf(n)
	}
	for _, p := range pods {
		host := cmp.Or(hosts[p.Spec.NodeName], p.Spec.NodeName)
		switch {
		case host == "":
		case len(out.Pods) == maxPods:
			out.Omitted++
		default:
			out.Pods = append(out.Pods, api.Pod{Host: host, Namespace: p.Metadata.Namespace, Name: p.Metadata.Name, Ready: p.Ready()})
		}
	}
	return out
}
