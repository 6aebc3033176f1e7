package spread

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// A host without a pod of Traefik spreads its requests over the pods of the others, and so loses those that it sends to
// a dead master. A failover therefore prefers a standby with [cluster.TagIngress].
//
// Only the master can see the pods, and it is gone when that matters. So it tells each candidate beforehand, and the
// candidate gossips the tag. That keeps nothing on disk: after a boot it has no tag until its pod serves again.

// PathIngress is the call with which the master tells a candidate whether its pod of Traefik serves.
const PathIngress = "/v1/spread/ingress"

// minCandidates is the master and two standbys. With fewer a failover has no choice, and no pod is watched.
const minCandidates = 3

// Register mounts the master's call.
func (k *Keeper) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathIngress, rpc.AmongServers, k.handleIngress)
}

func (k *Keeper) handleIngress(_ context.Context, from string, serves bool) (cluster.Empty, error) {
	if from != k.cluster.Quorum.State().Holder {
		return cluster.Empty{}, fmt.Errorf("%s is not known as the master here", from)
	}
	value := ""
	if serves {
		value = "1"
	}
	k.cluster.SetTag(cluster.TagIngress, value)
	return cluster.Empty{}, nil
}

// followIngress corrects the candidates' tags after each change of those, or of a pod in kube-system, until ctx ends.
func (k *Keeper) followIngress(ctx context.Context, client *kube.Client) {
	changed := make(chan struct{}, 1)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { k.wakeOnCandidates(ctx, changed, cluster.TagIngress, cluster.TagProcess) })
	watchPods := sync.OnceFunc(func() { wg.Go(func() { client.WakeOnChange(ctx, podsPath, changed) }) })
	for wait.On(ctx, changed) {
		// No event shows that a pod has read its routes.
		retry := wait.Backoff{First: time.Second, Longest: 10 * time.Second}
		for since := time.Now(); wait.For(ctx, retry.Next()); {
			candidates := k.liveCandidates()
			if len(candidates) < minCandidates {
				break
			}
			watchPods()
			corrections, loading, err := ingressCorrections(ctx, client, candidates, time.Since(since) < routesPatience)
			if err = errors.Join(err, k.sendCorrections(ctx, corrections)); err == nil && !loading {
				break
			}
			if err != nil && ctx.Err() == nil {
				k.cluster.WarnOnce("the standbys may not know which of them serve the ingress", err)
			}
		}
	}
}

func (k *Keeper) sendCorrections(ctx context.Context, corrections map[string]bool) (failures error) {
	for node, serves := range corrections {
		var err error
		if node == k.cluster.Config.Node { // it is a standby after a switchover
			_, err = k.handleIngress(ctx, node, serves)
		} else {
			err = k.cluster.Ask(ctx, node, PathIngress, serves, nil)
		}
		failures = errors.Join(failures, err)
	}
	return failures
}

// ingressCorrections returns, for each candidate whose tag is wrong, whether it serves. Kubernetes calls a pod ready before it
// has its routes, and for a while after its host has booted. So with probe a pod has to answer before its host gets
// the tag, and loading reports that one has not.
func ingressCorrections(ctx context.Context, client *kube.Client, candidates []gossip.Member, probe bool) (corrections map[string]bool, loading bool, err error) {
	all, routes, err := readIngress(ctx, client)
	if err != nil {
		return nil, false, err
	}
	nodes, err := client.NodeList(kube.WithView(ctx))
	if err != nil {
		return nil, false, err
	}
	all = slices.DeleteFunc(all, func(p ingressPod) bool { return !p.isReady() })
	// Release 9 ranks the standbys by name alone, and two would borrow the address at once.
	mixed := slices.ContainsFunc(candidates, func(m gossip.Member) bool { return cluster.TagNumber(m.Tags[cluster.TagRelease]) < 10 })
	corrections = map[string]bool{}
	for _, m := range candidates {
		node := pods.NodeOf(m, nil, nodes).Name
		own := slices.IndexFunc(all, func(p ingressPod) bool { return p.Spec.NodeName == node })
		switch serves := own >= 0 && !mixed; {
		case serves == cluster.ServesIngress(m):
		case serves && probe && (all[own].isSilent(ctx) || missingRoute(ctx, all, node, routes) != ""):
			loading = true
		default:
			corrections[m.Node] = serves
		}
	}
	return corrections, loading, nil
}
