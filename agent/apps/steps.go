package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/wait"
)

// task is a step for an application.
type task struct{ *storage.Task }

func (w *workload) Do(ctx context.Context, base *storage.Task, step string) error {
	t := &task{base}
	switch step {
	case plan.Pull:
		return t.pull(ctx)
	case StepDirectory:
		return t.OnHost(ctx, t.Record.On, steps.Make, steps.Args{Data: t.release().Data}, nil)
	case StepApply:
		return t.Until(ctx, storage.APILimit, t.apply)
	case plan.Commit:
		_ = t.Kube.Delete(ctx, releasePath(t.Record.Name, t.Record.Release.Number-1)) // else it goes with the namespace
		return nil
	case StepRemove:
		return t.Until(ctx, storage.APILimit, func(ctx context.Context) error { return t.prune(ctx, nil) })
	case plan.Forget:
		if why := t.Record.Work.Undoes; why != "" {
			w.mu.Lock()
			w.failed[t.Record.Name] = &api.AppFailure{Verb: t.Record.Work.Verb, Why: why}
			w.mu.Unlock()
		}
		return t.Until(ctx, storage.APILimit, t.forget)
	}
	return storage.UnknownStep(step)
}

// pull has the images fetched on the host that will run the application, and on the one that would take it over: the
// internet may be away by then.
func (t *task) pull(ctx context.Context) error {
	first, second := t.Record.On, t.Record.Second
	if t.Record.Work.Verb == api.VerbAppMove || t.Record.Work.Prefetches() {
		first, second = t.Record.Work.To, plan.Place{}
	}
	var objects []folder.Object
	err := t.Until(ctx, storage.APILimit, func(ctx context.Context) (err error) { objects, err = t.wanted(ctx); return err })
	if err == nil {
		err = t.pullOn(ctx, first, objects)
	}
	if err == nil && t.Hosts.Alive(second.Host) {
		if err := t.pullOn(ctx, second, objects); err != nil {
			t.Warn("it could not come back on " + second.Host + " now: " + err.Error())
		}
	}
	return err
}

// pullOn first applies the Secrets with which the images are pulled.
func (t *task) pullOn(ctx context.Context, at plan.Place, objects []folder.Object) error {
	templates := folder.TemplatesOf(objects)
	for _, o := range objects {
		if o.Kind() != "Secret" || !slices.Contains(templates.PullSecrets(), o.Name()) {
			continue
		}
		if err := t.Until(ctx, storage.APILimit, func(ctx context.Context) error { return t.applyObject(ctx, o) }); err != nil {
			return err
		}
	}
	// A new namespace forbids pods until it has its ServiceAccount.
	return t.Pull(ctx, at, templates, false)
}

// release returns the one that the work applies.
func (t *task) release() *plan.Release {
	if appliesNext(t.Record.Work) {
		return t.Record.Work.Next
	}
	return &t.Record.Release
}

// wanted returns the objects of that release.
func (t *task) wanted(ctx context.Context) ([]folder.Object, error) {
	objects, err := loadRelease(ctx, t.Kube, t.Record.Name, t.release())
	if err == nil && objects == nil {
		err = wait.Permanent(fmt.Errorf("its Secret %s was deleted: `sudo relevo app update %s` makes it again", releaseName(t.release().Number), t.Record.Name))
	}
	return objects, err
}

func (t *task) applyObject(ctx context.Context, o folder.Object) error {
	path, err := objectPath(ctx, t.Kube, folder.Namespace(t.Record.Name), o)
	if err == nil {
		err = t.Kube.Apply(ctx, path, o)
	}
	if err != nil {
		return fmt.Errorf("apply %s: %w", o.Ref(), err)
	}
	return nil
}

func (t *task) apply(ctx context.Context) error {
	objects, err := t.wanted(ctx)
	if err != nil {
		return err
	}
	// A new Deployment gets a pod at once, and the data may have changed its host while the application was removed.
	if err := t.Label(ctx, ""); err != nil {
		return err
	}
	// First, since a node port may go from one Service to another.
	if err := t.prune(ctx, objects); err != nil {
		return err
	}
	return t.applyObjects(ctx, t.release(), objects)
}

func (t *task) applyObjects(ctx context.Context, release *plan.Release, objects []folder.Object) error {
	if err := t.Kube.Apply(ctx, in(t.Record.Name, ""), folder.NamespaceOf(t.Record.Name, release.Level)); err != nil {
		return err
	}
	volume, claim := folder.VolumeOf(t.Record.Name, steps.Path(t.Record.Name))
	path := "/api/v1/persistentvolumes/" + volume.Name()
	var was storage.Metadata
	if err := t.Kube.Get(ctx, path, &was); err != nil {
		return err
	}
	if was.Status.Phase == "Released" || was.Metadata.DeletionTimestamp != "" { // It would take no other claim.
		if err := t.Kube.Delete(ctx, path); err != nil {
			return err
		}
		return fmt.Errorf("waiting for the old PersistentVolume %s to be deleted", volume.Name())
	}
	if err := t.Kube.Apply(ctx, path, volume); err != nil {
		return err
	}
	for _, o := range append([]folder.Object{claim}, objects...) {
		if err := t.applyObject(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// prune deletes what relevo has applied, but for some objects and the answers.
func (t *task) prune(ctx context.Context, but []folder.Object) error {
	for _, release := range t.Record.Releases() {
		objects, err := loadRelease(ctx, t.Kube, t.Record.Name, release)
		if err != nil {
			return err
		}
		for _, o := range objects {
			if o.Kept() || slices.ContainsFunc(but, func(k folder.Object) bool { return k.Ref() == o.Ref() }) {
				continue
			}
			path, err := objectPath(ctx, t.Kube, folder.Namespace(t.Record.Name), o)
			if err == nil {
				err = t.Kube.Delete(ctx, path)
			}
			if err != nil && !errors.Is(err, kube.ErrKind) {
				return err
			}
		}
	}
	return nil
}

func deploymentsOf(name string) string {
	return "/apis/apps/v1/namespaces/" + folder.Namespace(name) + "/deployments"
}

type deployment struct {
	Metadata struct {
		Name       string
		Generation int64
	}
	Spec   struct{ Replicas int }
	Status struct {
		ObservedGeneration int64
		Replicas           int
		Conditions         []struct{ Type, Status, Message string }
	}
}

// scale scales the Deployments, and returns them as they were.
func (t *task) scale(ctx context.Context, replicas int) ([]deployment, error) {
	var list struct{ Items []deployment }
	err := t.Kube.Get(ctx, deploymentsOf(t.Record.Name)+"?labelSelector="+folder.Label, &list)
	for _, d := range list.Items {
		if d.Spec.Replicas != replicas {
			err = cmp.Or(err, t.Kube.Merge(ctx, deploymentsOf(t.Record.Name)+"/"+d.Metadata.Name+"/scale", folder.Object{"spec": folder.Object{"replicas": replicas}}, nil))
		}
	}
	return list.Items, err
}

func (t *task) start(ctx context.Context) error {
	if err := t.LabelHost(ctx); err != nil {
		return err
	}
	if !t.Record.Runs() && !appliesNext(t.Record.Work) {
		return nil
	}
	all, err := t.scale(ctx, 1)
	if err == nil && len(all) == 0 {
		return wait.Permanent(fmt.Errorf("its Deployment was deleted: `sudo relevo app update %s` makes it again", t.Record.Name))
	}
	return err
}

// endPods succeeds when no pod is left. It waits for the kubelet's word, unless it is forced or the Node is out of service.
func (t *task) endPods(ctx context.Context, force bool) error {
	all, err := t.scale(ctx, 0)
	if err != nil {
		return err
	}
	pods, err := t.Kube.Pods(ctx, folder.Namespace(t.Record.Name), folder.Label)
	if err != nil {
		return err
	}
	if len(pods) == 0 && slices.ContainsFunc(all, func(d deployment) bool {
		return d.Spec.Replicas > 0 || d.Status.Replicas > 0 || d.Status.ObservedGeneration < d.Metadata.Generation
	}) {
		return errors.New("waiting for the controller manager, which could still make a pod")
	}
	if err := t.DeletePods(ctx, pods, "", force); err != nil || len(pods) == 0 {
		return err
	}
	return errors.New("waiting for the end of a pod that has no Node yet")
}

// await waits until each Deployment has a pod that is ready, and the virtual IP leads there.
func (t *task) await(ctx context.Context) error {
	if !t.Record.Runs() && !appliesNext(t.Record.Work) {
		return nil
	}
	err := t.Until(ctx, storage.StartLimit, func(ctx context.Context) error {
		var list struct{ Items []deployment }
		pods, err := t.Kube.Pods(ctx, folder.Namespace(t.Record.Name), folder.Label)
		if err != nil {
			return err
		}
		if err := t.Kube.Get(ctx, deploymentsOf(t.Record.Name)+"?labelSelector="+folder.Label, &list); err != nil {
			return err
		}
		pods = slices.DeleteFunc(pods, func(p kube.Pod) bool { return p.Metadata.DeletionTimestamp != "" })
		for _, d := range list.Items {
			for _, c := range d.Status.Conditions {
				if c.Type == "ReplicaFailure" && c.Status == "True" && len(pods) < len(list.Items) && d.Status.ObservedGeneration == d.Metadata.Generation {
					return wait.Permanent(errors.New("Kubernetes refuses its pod: " + c.Message))
				}
			}
		}
		return t.PodsReady(ctx, pods, max(1, len(list.Items)), t.Record.Work.Verb == api.VerbAppMove)
	})
	door := net.JoinHostPort(t.VIP, strconv.Itoa(t.release().Address.Port))
	if err == nil && t.Until(ctx, nodePortTimeout, func(ctx context.Context) error { return t.Hosts.Reach(ctx, door, time.Second) }) != nil {
		t.Warn("its pod is ready, but nothing answers at " + door + ": check the targetPort of its Service, and that the master has kube-proxy and a pod network")
	}
	return err
}

// forget deletes what is left in Kubernetes. The record goes last, so that the next master would go on.
func (t *task) forget(ctx context.Context) error {
	t.Tombstone(ctx)
	err := t.Label(ctx, "")
	for _, path := range []string{"/api/v1/persistentvolumes/" + steps.VolumeName(t.Record.Name), in(t.Record.Name, ""), in(t.Record.Name, "/configmaps/"+recordName)} {
		if err == nil || kube.IsConflict(err) { // a namespace that is being deleted
			err = t.Kube.Delete(ctx, path)
		}
	}
	return err
}
