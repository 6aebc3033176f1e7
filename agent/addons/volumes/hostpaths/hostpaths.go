// Package hostpaths keeps a pod with the data of its hostPath. Nothing ties such a pod to its host, so its successor would
// start empty on another. relevo's drain leaves it alone, and it gets tolerations without a time limit, also of a Node
// that is declared off. hold.go keeps it from a replacement. That changes no manifest, and ends with the pod. pod.go decides, and has no I/O.
package hostpaths

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	podsPath = "/api/v1/pods"
	// readPause lies between two readings of all pods, which change in bursts.
	readPause = 5 * time.Second
	heldPause = time.Minute
)

// Loose returns the pods whose successors could start without their data. memo may be nil.
func Loose(ctx context.Context, client kube.Getter, memo *kube.Memo) ([]Pod, error) {
	return list(ctx, client, memo, Pod.isLoose)
}

func list(ctx context.Context, client kube.Getter, memo *kube.Memo, wanted func(Pod, map[string]claims.Volume) bool) ([]Pod, error) {
	pods, err := kube.List(ctx, client, memo, podsPath+"?resourceVersion=0&fieldSelector=status.phase!=Failed,status.phase!=Succeeded", decodePod)
	if err != nil {
		return nil, fmt.Errorf("list the pods: %w", err)
	}
	volumes, err := kube.List(ctx, client, memo, "/api/v1/persistentvolumes?resourceVersion=0", kube.Unmarshal[claims.Volume])
	if err != nil && !kube.IsForbidden(err) { // Own units may give relevo no rights on them.
		return nil, fmt.Errorf("list the PersistentVolumes: %w", err)
	}
	byClaim := map[string]claims.Volume{}
	for _, volume := range volumes {
		if ref := volume.Spec.ClaimRef; ref != nil {
			byClaim[ref.Namespace+"/"+ref.Name] = volume
		}
	}
	return slices.DeleteFunc(pods, func(p Pod) bool { return !wanted(p, byClaim) }), nil
}

// Hosts tells [Keep] of the members.
type Hosts struct {
	// GivenUp returns the Nodes whose hosts are removed or replaced.
	GivenUp func(context.Context) ([]string, error)
	// Changed returns a channel that is closed when that may have changed.
	Changed func() <-chan struct{}
}

// Keep keeps each pod with its data, until ctx ends. It sleeps while no pod and no member changes.
func Keep(ctx context.Context, client storage.Kubernetes, memo *kube.Memo, hosts Hosts, warn func(what string, err error)) {
	changed := make(chan struct{}, 1)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { client.WakeOnChange(kube.WithView(ctx), podsPath, changed) })
	backoff := wait.Backoff{First: readPause, Longest: 5 * time.Minute}
	for ctx.Err() == nil {
		membersChanged := hosts.Changed()
		pods, err := list(kube.WithView(ctx), client, memo, Pod.keepsData) // The status reports an API that cannot be read.
		if err == nil {
			for _, pod := range pods {
				err = errors.Join(err, extendTolerations(ctx, client, pod))
			}
			if err = errors.Join(err, followHosts(ctx, client, pods, hosts.GivenUp)); err != nil && ctx.Err() == nil {
				warn("a pod with a hostPath could start without its data", err)
			}
		}
		if err != nil {
			wait.For(ctx, readPause)
			wait.ForOr(ctx, backoff.Next(), changed)
			continue
		}
		backoff.Reset()
		var recheck <-chan time.Time
		if anyHeld(pods) { // Its Node may become ready later than the pod last changes.
			recheck = time.After(heldPause)
		}
		select {
		case <-ctx.Done():
		case <-recheck:
		case <-membersChanged:
		case <-changed:
			wait.For(ctx, readPause)
		}
	}
}

func extendTolerations(ctx context.Context, client Client, pod Pod) error {
	tolerations := pod.patientTolerations()
	if tolerations == nil {
		return nil
	}
	meta := pod.Metadata
	patch := map[string]any{"metadata": map[string]any{"uid": meta.UID}, "spec": map[string]any{"tolerations": tolerations}}
	if err := client.Merge(ctx, pod.path(), patch, nil); err != nil && !kube.IsNotFound(err) {
		return fmt.Errorf("extend the tolerations of the pod %s/%s: %w", meta.Namespace, meta.Name, err)
	}
	return nil
}
