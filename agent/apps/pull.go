package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// pull has the images fetched on the board that will run the application, and on the one that would take it over: the
// internet may be away by then.
func (t *task) pull(ctx context.Context) error {
	first, second := t.On, t.Second
	if t.Work.Verb == api.VerbAppMove {
		first, second = t.Work.To, plan.Place{}
	}
	var objects []folder.Object
	err := t.until(ctx, apiLimit, func(ctx context.Context) (err error) { objects, err = t.wanted(ctx); return err })
	if err == nil {
		err = t.pullOn(ctx, first, objects)
	}
	if err == nil && t.alive(second.Board) {
		if err := t.pullOn(ctx, second, objects); err != nil {
			t.warn("it could not come back on " + second.Board + " now: " + err.Error())
		}
	}
	return err
}

var errPodRefused = errors.New("a quota or policy of the namespace refuses the pod that pulls")

// pullOn makes a pod whose containers have the images and cannot start. Kubernetes has no other way to ask for a pull.
func (t *task) pullOn(ctx context.Context, at plan.Place, objects []folder.Object) error {
	var containers, secrets []folder.Object
	var images []string
	for _, o := range objects {
		all, names := o.Containers()
		for _, name := range names {
			if !slices.ContainsFunc(secrets, func(s folder.Object) bool { return s["name"] == name }) {
				secrets = append(secrets, folder.Object{"name": name})
			}
		}
		for _, c := range all {
			if !slices.Contains(images, c.Image) {
				images = append(images, c.Image)
				containers = append(containers, folder.Object{"name": "image-" + strconv.Itoa(len(images)), "image": c.Image, "imagePullPolicy": cmp.Or(c.ImagePullPolicy, "IfNotPresent"),
					"command": []string{"/relevo-only-pulls"}, "securityContext": folder.Object{"allowPrivilegeEscalation": false, "capabilities": folder.Object{"drop": []string{"ALL"}}}})
			}
		}
	}
	name := "relevo-pull-" + t.Work.Ticket + "-" + at.Board
	pod := folder.Object{"apiVersion": "v1", "kind": "Pod", "metadata": folder.Object{"name": name}, "spec": folder.Object{"nodeName": at.Node, "restartPolicy": "Never",
		"containers": containers, "imagePullSecrets": secrets, "automountServiceAccountToken": false,
		"securityContext": folder.Object{"runAsNonRoot": true, "runAsUser": 65534, "seccompProfile": folder.Object{"type": "RuntimeDefault"}}}}
	path := in(t.Name, "/pods/"+name)
	defer func() { _ = t.api.Delete(t.ctx, path+"?gracePeriodSeconds=0") }() // it has no process
	err := t.until(ctx, apiLimit, func(ctx context.Context) error {
		for _, o := range objects {
			if o.Kind() == "Secret" && slices.ContainsFunc(secrets, func(s folder.Object) bool { return s["name"] == o.Name() }) {
				if err := t.applyObject(ctx, o); err != nil {
					return err
				}
			}
		}
		err := t.api.Apply(ctx, path, pod)
		if t.Namespace() != "" && (kube.IsForbidden(err) || kube.Refused(err)) {
			return wait.Permanent(fmt.Errorf("%w: %w", errPodRefused, err))
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.until(ctx, pullLimit, func(ctx context.Context) error {
		var p kube.Pod
		if err := t.api.Get(ctx, path, &p); err != nil {
			return err
		}
		switch {
		case p.Metadata.UID == "" || !t.alive(at.Board):
			return wait.Permanent(fmt.Errorf("%s has gone away while it got the images", at.Board))
		case p.Status.Message != "" && p.Status.Phase == "Failed":
			return wait.Permanent(fmt.Errorf("the kubelet of %s takes no pod: %s", at.Board, p.Status.Message))
		}
		got := 0
		for _, s := range p.Status.ContainerStatuses {
			if why := s.PullFailure(); why != "" {
				return wait.Permanent(fmt.Errorf("%s cannot get an image: %s", at.Board, why))
			}
			if w := s.State.Waiting; w == nil || w.Reason != "ContainerCreating" {
				got++
			}
		}
		if got < len(images) {
			return errors.New(cmp.Or(t.api.Warning(ctx, p), at.Board+" gets "+images[got]))
		}
		return nil
	})
}
