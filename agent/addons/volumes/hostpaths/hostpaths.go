// Package hostpaths keeps a pod with the data of its hostPath. Nothing ties such a pod to its host, so its successor would
// start empty on another. relevo's drain leaves it alone, and it gets tolerations without a time limit. That changes no
// manifest, and ends with the pod. pod.go decides, and has no I/O.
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
)

// Loose returns the pods whose successors could start without their data. memo may be nil.
func Loose(ctx context.Context, client kube.Getter, memo *kube.Memo) ([]Pod, error) {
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
	return slices.DeleteFunc(pods, func(p Pod) bool { return !p.isLoose(byClaim) }), nil
}

// Keep gives each loose pod its tolerations, until ctx ends. It sleeps while no pod changes.
func Keep(ctx context.Context, client storage.Kubernetes, memo *kube.Memo, warn func(what string, err error)) {
	changed := make(chan struct{}, 1)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { client.WakeOnChange(kube.WithView(ctx), podsPath, changed) })
	backoff := wait.Backoff{First: readPause, Longest: 5 * time.Minute}
	for ctx.Err() == nil {
		pods, err := Loose(kube.WithView(ctx), client, memo) // The status reports an API that cannot be read.
		if err == nil {
			if err = extendTolerations(ctx, client, pods); err != nil && ctx.Err() == nil {
				warn("a pod with a hostPath could be evicted from its data", err)
			}
		}
		if err != nil {
			wait.For(ctx, readPause)
			wait.ForOr(ctx, backoff.Next(), changed)
			continue
		}
		backoff.Reset()
		if wait.On(ctx, changed) {
			wait.For(ctx, readPause)
		}
	}
}

func extendTolerations(ctx context.Context, client storage.Kubernetes, pods []Pod) (failures error) {
	for _, pod := range pods {
		tolerations := pod.patientTolerations()
		if tolerations == nil {
			continue
		}
		meta := pod.Metadata
		patch := map[string]any{"metadata": map[string]any{"uid": meta.UID}, "spec": map[string]any{"tolerations": tolerations}}
		if err := client.Merge(ctx, "/api/v1/namespaces/"+meta.Namespace+"/pods/"+meta.Name, patch, nil); err != nil && !kube.IsNotFound(err) {
			failures = errors.Join(failures, fmt.Errorf("extend the tolerations of the pod %s/%s: %w", meta.Namespace, meta.Name, err))
		}
	}
	return failures
}
