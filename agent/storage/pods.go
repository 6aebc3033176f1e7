package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/util/wait"
)

// Label gives the label of the data to one Node, after all others have lost it; to none for "".
func (t *Task) Label(ctx context.Context, node string) error {
	set := func(node string, value any) error {
		return t.API.Merge(ctx, "/api/v1/nodes/"+node, object{"metadata": object{"labels": object{t.names(t.Name).NodeLabel: value}}}, nil)
	}
	nodes, err := t.API.NodeList(ctx)
	for _, n := range nodes {
		if n.Name != node && n.Labels[t.names(t.Name).NodeLabel] != "" {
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
	err := t.Label(ctx, t.On.Node)
	if kube.IsNotFound(err) {
		return wait.Permanent(err)
	}
	return err
}

// PodsReady succeeds when there are enough pods, and all are ready.
func (t *Task) PodsReady(ctx context.Context, pods []kube.Pod, least int) error {
	for _, p := range pods {
		if p.Ready() {
			continue
		}
		why, broken := p.Trouble()
		err := errors.New(cmp.Or(why, t.API.Warning(ctx, p), "it starts"))
		if broken {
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
	nodes, err := t.API.NodeList(ctx)
	if err != nil {
		return err
	}
	for _, p := range pods {
		path := t.podPath(p.Metadata.Name)
		if node, _ := NodeNamed(nodes, p.Spec.NodeName); force || node.Off {
			path += "?gracePeriodSeconds=0"
		} else if p.Metadata.DeletionTimestamp != "" {
			continue
		}
		if err := t.API.Delete(ctx, path); err != nil {
			return err
		}
	}
	return fmt.Errorf("waiting for the end of the pod %s on %s", pods[0].Metadata.Name, pods[0].Spec.NodeName)
}

func (t *Task) podPath(pod string) string {
	return "/api/v1/namespaces/" + t.names(t.Name).Namespace + "/pods/" + pod
}
