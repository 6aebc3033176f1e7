package hostpaths

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/kube"
)

// A replacement takes the name of a Node, and its kubelet would start the pods that wait there, without their data. A
// deleted pod gets a successor, and a reconciler undoes a change of the workload. So such a pod is held: its images, one of
// the few things that a pod lets change, become names that no kubelet pulls.

// dataMachine is the annotation of a held pod with the machine ID of the host that has its data.
const dataMachine = "relevo.dev/data-on-machine"

// Client has what holding a pod needs of Kubernetes.
type Client interface {
	kube.Getter
	Merge(ctx context.Context, path string, patch, into any) error
	NodeList(ctx context.Context) ([]kube.Node, error)
}

// HoldOn holds all pods that have their data on a Node, and reports whether there are any. labels has those of the Node
// that they ask for: a kubelet ends a pod that does not suit its Node, and the successor would start empty.
func HoldOn(ctx context.Context, client Client, name string) (found bool, labels map[string]string, failures error) {
	pods, err := list(ctx, client, nil, Pod.keepsData)
	if err != nil {
		return false, nil, err
	}
	nodes, err := client.NodeList(ctx)
	if err != nil {
		return false, nil, err
	}
	node := nodeNamed(nodes, name)
	labels = map[string]string{}
	for _, pod := range pods {
		if pod.node() == name {
			found = true
			maps.Copy(labels, pod.requiredLabels(node))
			failures = errors.Join(failures, extendTolerations(ctx, client, pod), hold(ctx, client, pod, node.Machine))
		}
	}
	return found, labels, failures
}

// followHosts holds the pods of silent hosts that are given up, and resumes those whose own host is back.
func followHosts(ctx context.Context, client Client, pods []Pod, givenUp func(context.Context) (nodes []string, err error)) (failures error) {
	if len(pods) == 0 {
		return nil
	}
	gone, err := givenUp(ctx)
	if err != nil || (len(gone) == 0 && !anyHeld(pods)) {
		return err
	}
	nodes, err := client.NodeList(ctx)
	if err != nil {
		return err
	}
	for _, pod := range pods {
		switch node := nodeNamed(nodes, pod.node()); pod.decide(node, gone) {
		case holdPod:
			failures = errors.Join(failures, hold(ctx, client, pod, node.Machine))
		case resumePod:
			failures = errors.Join(failures, Resume(ctx, client, pod.Metadata.Namespace, pod.Metadata.Name))
		}
	}
	return failures
}

func hold(ctx context.Context, client Client, pod Pod, machine string) error {
	if pod.template.IsHeld() {
		return nil
	}
	if err := setImagePrefix(ctx, client, pod.path(), podspec.HeldImage, machine); err != nil {
		return fmt.Errorf("keep the pod %s/%s from starting without its data: %w", pod.Metadata.Namespace, pod.Metadata.Name, err)
	}
	return nil
}

// Resume lets a held pod start on its Node.
func Resume(ctx context.Context, client Client, namespace, name string) error {
	if err := setImagePrefix(ctx, client, PodPath(namespace, name), "", nil); err != nil {
		return fmt.Errorf("let the pod %s/%s start: %w", namespace, name, err)
	}
	return nil
}

// setImagePrefix also sets the annotation dataMachine; nil deletes it.
func setImagePrefix(ctx context.Context, client Client, path, prefix string, machine any) error {
	var pod struct {
		Metadata struct{ ResourceVersion string }
		Spec     struct{ InitContainers, Containers []map[string]any } // in full, since a patch replaces the lists
	}
	err := client.Get(ctx, path, &pod)
	spec := map[string]any{}
	for key, containers := range map[string][]map[string]any{"initContainers": pod.Spec.InitContainers, "containers": pod.Spec.Containers} {
		for _, container := range containers {
			image, _ := container["image"].(string)
			container["image"] = prefix + strings.TrimPrefix(image, podspec.HeldImage)
			spec[key] = containers
		}
	}
	if err == nil {
		meta := map[string]any{"resourceVersion": pod.Metadata.ResourceVersion, "annotations": map[string]any{dataMachine: machine}}
		err = client.Merge(ctx, path, map[string]any{"metadata": meta, "spec": spec}, nil)
	}
	if kube.IsNotFound(err) {
		return nil
	}
	return err
}
