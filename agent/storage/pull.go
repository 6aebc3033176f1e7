package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/podspec"
	"relevo.dev/relevo/agent/util/wait"
)

// ErrPodRefused means that the images could not be asked for.
var ErrPodRefused = errors.New("a quota or policy of the namespace refuses the pod that pulls")

// Pull makes a pod whose containers have the images and cannot start. Kubernetes has no other way to ask for a pull.
// In a foreign namespace a refusal of that pod ends the attempt, with [ErrPodRefused].
func (t *Task) Pull(ctx context.Context, at plan.Place, templates podspec.Templates, foreign bool) error {
	var containers, secrets []object
	var images []string
	for _, name := range templates.PullSecrets() {
		secrets = append(secrets, object{"name": name})
	}
	for _, template := range templates {
		for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
			if !slices.Contains(images, c.Image) {
				images = append(images, c.Image)
				containers = append(containers, object{"name": "image-" + strconv.Itoa(len(images)), "image": c.Image, "imagePullPolicy": cmp.Or(c.ImagePullPolicy, "IfNotPresent"),
					"command": []string{"/relevo-only-pulls"}, "securityContext": object{"allowPrivilegeEscalation": false, "capabilities": object{"drop": []string{"ALL"}}}})
			}
		}
	}
	name := "relevo-pull-" + t.Record.Work.Ticket + "-" + at.Host
	pod := object{"apiVersion": "v1", "kind": "Pod", "metadata": object{"name": name}, "spec": object{"nodeName": at.Node, "restartPolicy": "Never",
		"containers": containers, "imagePullSecrets": secrets, "automountServiceAccountToken": false,
		"securityContext": object{"runAsNonRoot": true, "runAsUser": 65534, "seccompProfile": object{"type": "RuntimeDefault"}}}}
	path := t.podPath(name)
	defer func() { _ = t.Kube.Delete(t.controller.ctx, path+"?gracePeriodSeconds=0") }() // it has no process
	err := t.Until(ctx, APILimit, func(ctx context.Context) error {
		err := t.Kube.Apply(ctx, path, pod)
		if foreign && (kube.IsForbidden(err) || kube.Refused(err)) {
			return wait.Permanent(fmt.Errorf("%w: %w", ErrPodRefused, err))
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.Until(ctx, pullLimit, func(ctx context.Context) error { return t.pulled(ctx, at, path, images) })
}

// pulled succeeds when the pod at path has all images.
func (t *Task) pulled(ctx context.Context, at plan.Place, path string, images []string) error {
	var p kube.Pod
	if err := t.Kube.Get(ctx, path, &p); err != nil {
		return err
	}
	switch {
	case p.Metadata.UID == "" || !t.Hosts.Alive(at.Host):
		return wait.Permanent(fmt.Errorf("%s has gone away while it got the images", at.Host))
	case p.Status.Message != "" && p.Status.Phase == "Failed":
		return wait.Permanent(fmt.Errorf("the kubelet of %s takes no pod: %s", at.Host, p.Status.Message))
	}
	got := 0
	for _, s := range p.Status.ContainerStatuses {
		if why := s.PullFailure(); why != "" {
			return wait.Permanent(fmt.Errorf("%s cannot get an image: %s", at.Host, why))
		}
		if w := s.State.Waiting; w == nil || w.Reason != "ContainerCreating" {
			got++
		}
	}
	if got < len(images) {
		return errors.New(cmp.Or(t.Kube.Warning(ctx, p), at.Host+" gets "+images[got]))
	}
	return nil
}
