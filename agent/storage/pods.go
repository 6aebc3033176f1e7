package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/wait"
)

// Label gives the label of the data to one Node, after all others have lost it; to none for "".
func (t *Task) Label(ctx context.Context, node string) error {
	set := func(node string, value any) error {
		return t.Kube.Merge(ctx, "/api/v1/nodes/"+node, object{"metadata": object{"labels": object{t.controller.names(t.Record.Name).NodeLabel: value}}}, nil)
	}
	nodes, err := t.Kube.NodeList(ctx)
	for _, n := range nodes {
		if n.Name != node && n.Labels[t.controller.names(t.Record.Name).NodeLabel] != "" {
			err = cmp.Or(err, set(n.Name, nil))
		}
	}
	if err != nil || node == "" {
		return err
	}
	return set(node, plan.Here)
}

// LabelHost lets the pods start on the host that has the data.
func (t *Task) LabelHost(ctx context.Context) error {
	err := t.Label(ctx, t.Record.On.Node)
	if kube.IsNotFound(err) {
		return wait.Permanent(err)
	}
	return err
}

// PodsReady succeeds when there are enough pods, and all are ready. With mayCrash it goes on waiting for one that
// crashes, as many do until their database is up.
func (t *Task) PodsReady(ctx context.Context, pods []kube.Pod, least int, mayCrash bool) error {
	for _, p := range pods {
		if p.Ready() {
			continue
		}
		why, broken := p.Trouble()
		err := errors.New(cmp.Or(why, t.Kube.Warning(ctx, p), "it starts"))
		if broken && !mayCrash {
			return wait.Permanent(err)
		}
		return err
	}
	if len(pods) < least {
		return errors.New("waiting for its pod")
	}
	return nil
}

// DeletePods deletes the pods that have a Node, except on one. It succeeds when there are none.
func (t *Task) DeletePods(ctx context.Context, pods []kube.Pod, except string, force bool) error {
	pods = slices.DeleteFunc(pods, func(p kube.Pod) bool { return p.Spec.NodeName == "" || p.Spec.NodeName == except })
	if len(pods) == 0 {
		return nil
	}
	nodes, err := t.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	for _, p := range pods {
		path := t.podPath(p.Metadata.Name)
		if node, _ := NodeNamed(nodes, p.Spec.NodeName); force || node.Off || t.Record.Revokes() {
			path += "?gracePeriodSeconds=0"
		} else if p.Metadata.DeletionTimestamp != "" {
			continue
		}
		if err := t.Kube.Delete(ctx, path); err != nil {
			return err
		}
	}
	return fmt.Errorf("waiting for the end of the pod %s on %s", pods[0].Metadata.Name, pods[0].Spec.NodeName)
}

func (t *Task) podPath(pod string) string {
	return "/api/v1/namespaces/" + t.controller.names(t.Record.Name).Namespace + "/pods/" + pod
}

// stop ends the writers. Where the kubelet is silent and the agent is not, the agent ends them.
func (t *Task) stop(ctx context.Context) error {
	waiting := t.workload.Stop(ctx, t)
	if waiting == nil || !t.Hosts.Alive(t.Record.On.Host) {
		return waiting
	}
	nodes, err := t.Kube.NodeList(ctx)
	if node, _ := NodeNamed(nodes, t.Record.On.Node); err != nil || !node.Unheard {
		return waiting
	}
	pods, err := t.workload.Pods(ctx, t.Record)
	pods = slices.DeleteFunc(pods, func(p kube.Pod) bool {
		return p.Spec.NodeName != t.Record.On.Node || p.Metadata.DeletionTimestamp == ""
	})
	if err != nil || len(pods) == 0 {
		return waiting
	}
	if err := t.OnHost(ctx, t.Record.On, steps.Terminate, steps.Args{Pods: uidsOf(pods)}, nil); err != nil {
		return err
	}
	return t.DeletePods(ctx, pods, "", true)
}

func uidsOf(pods []kube.Pod) (uids []string) {
	for _, p := range pods {
		uids = append(uids, p.Metadata.UID)
	}
	return uids
}

// kubeletTimeout keeps a kubelet that hangs from delaying a plan.
const kubeletTimeout = 2 * time.Second

// eviction returns the free disk space below which the kubelet of a Node evicts pods; nothing if it does not tell.
func (t *Term) eviction(ctx context.Context, node string) []string {
	ctx, cancel := context.WithTimeout(ctx, kubeletTimeout)
	defer cancel()
	var answer struct {
		KubeletConfig *struct{ EvictionHard, EvictionSoft map[string]string }
	}
	if node == "" || t.Kube.Get(ctx, "/api/v1/nodes/"+node+"/proxy/configz", &answer) != nil || answer.KubeletConfig == nil {
		return nil
	}
	var all []string
	for _, signal := range []string{"nodefs.available", "imagefs.available"} {
		all = append(all, cmp.Or(answer.KubeletConfig.EvictionHard[signal], "0"), cmp.Or(answer.KubeletConfig.EvictionSoft[signal], "0"))
	}
	return all
}
