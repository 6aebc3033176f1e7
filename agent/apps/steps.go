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
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Limits of steps, for a slow card and a slow line.
const (
	apiLimit   = 3 * time.Minute
	stopLimit  = 10 * time.Minute
	startLimit = 15 * time.Minute
	pullLimit  = 2 * time.Hour
	// nodePortTimeout limits the wait for kube-proxy to route to a ready pod.
	nodePortTimeout = 20 * time.Second
)

// task is one step for one application. It may change the record, which is saved after it.
type task struct {
	*term
	a *app
	*stored
}

func (t *task) do(ctx context.Context, step string) error {
	repeat := func(limit time.Duration, f func(context.Context) error) error { return t.until(ctx, limit, f) }
	switch step {
	case plan.Pull:
		return t.pull(ctx)
	case plan.Folder:
		return t.onHost(ctx, t.On, data.Make, data.Args{Data: t.release().Data}, nil)
	case plan.Apply:
		return repeat(apiLimit, t.apply)
	case plan.Commit:
		_ = t.api.Delete(ctx, releasePath(t.Name, t.Release.Number-1)) // else it goes with the namespace
		return nil
	case plan.Start:
		return repeat(apiLimit, t.start)
	case plan.Await:
		return t.await(ctx)
	case plan.Stop:
		return repeat(stopLimit, func(ctx context.Context) error { return t.endPods(ctx, false) })
	case plan.CopyData:
		return t.copyTo(ctx, t.Work.To)
	case plan.Back:
		return t.back(ctx)
	case plan.Activate:
		return t.activate(ctx)
	case plan.Switch:
		return nil
	case plan.Remove:
		return repeat(apiLimit, func(ctx context.Context) error { return t.prune(ctx, nil) })
	case plan.Purge:
		return t.purge(ctx)
	case plan.Forget:
		return repeat(apiLimit, t.forget)
	}
	return fmt.Errorf("the relevo of this master does not know the step %.30q: upgrade it", step)
}

// until retries f, and shows its error meanwhile.
func (t *task) until(ctx context.Context, limit time.Duration, f func(context.Context) error) error {
	err := wait.Retry(ctx, limit, func() error {
		err := f(ctx)
		if err == nil || kube.Refused(err) || data.CodeOf(err) == data.CodeOutdated {
			return wait.Permanent(err)
		}
		t.remember(t.a, func(m *memo) { m.note = sanitize.Line(err.Error(), 500) })
		return err
	})
	if err != nil && !wait.IsPermanent(err) && ctx.Err() == nil {
		return fmt.Errorf("%w; relevo gave up after %v", err, limit)
	}
	return err
}

func (t *task) warn(text string) {
	if text = sanitize.Line(text, 500); !slices.Contains(t.Warnings, text) {
		t.Warnings = append(t.Warnings[max(0, len(t.Warnings)-3):], text)
	}
}

// release returns the one that the work applies.
func (t *task) release() *plan.Release {
	if t.Work.Forward() {
		return t.Work.Next
	}
	return &t.Release
}

// wanted returns the objects of that release.
func (t *task) wanted(ctx context.Context) ([]folder.Object, error) {
	objects, err := t.objects(ctx, t.Name, t.release())
	if err == nil && objects == nil {
		err = wait.Permanent(fmt.Errorf("its Secret %s was deleted: `sudo relevo app update %s` makes it again", releaseName(t.release().Number), t.Name))
	}
	return objects, err
}

func (t *task) applyObject(ctx context.Context, o folder.Object) error {
	path, err := t.path(ctx, folder.Namespace(t.Name), o)
	if err == nil {
		err = t.api.Apply(ctx, path, o)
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
	if err := t.label(ctx, ""); err != nil {
		return err
	}
	// First, since a node port may go from one Service to another.
	if err := t.prune(ctx, objects); err != nil {
		return err
	}
	return t.applyObjects(ctx, t.release(), objects)
}

func (t *task) applyObjects(ctx context.Context, release *plan.Release, objects []folder.Object) error {
	if err := t.api.Apply(ctx, in(t.Name, ""), folder.NamespaceOf(t.Name, release.Level)); err != nil {
		return err
	}
	volume, claim := folder.VolumeOf(t.Name, data.Path(t.Name))
	path := "/api/v1/persistentvolumes/" + volume.Name()
	var was metadata
	if err := t.api.Get(ctx, path, &was); err != nil {
		return err
	}
	if was.Status.Phase == "Released" || was.Metadata.DeletionTimestamp != "" { // It would take no other claim.
		if err := t.api.Delete(ctx, path); err != nil {
			return err
		}
		return fmt.Errorf("waiting for the old PersistentVolume %s to be deleted", volume.Name())
	}
	if err := t.api.Apply(ctx, path, volume); err != nil {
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
	for _, release := range t.Releases() {
		objects, err := t.objects(ctx, t.Name, release)
		if err != nil {
			return err
		}
		for _, o := range objects {
			if o.Kept() || slices.ContainsFunc(but, func(k folder.Object) bool { return k.Ref() == o.Ref() }) {
				continue
			}
			path, err := t.path(ctx, folder.Namespace(t.Name), o)
			if err == nil {
				err = t.api.Delete(ctx, path)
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
	err := t.api.Get(ctx, deploymentsOf(t.Name)+"?labelSelector="+folder.Label, &list)
	for _, d := range list.Items {
		if d.Spec.Replicas != replicas {
			err = cmp.Or(err, t.api.Merge(ctx, deploymentsOf(t.Name)+"/"+d.Metadata.Name+"/scale", folder.Object{"spec": folder.Object{"replicas": replicas}}, nil))
		}
	}
	return list.Items, err
}

// label gives the label of the data to one Node, after all others have lost it; to none for "".
func (t *task) label(ctx context.Context, node string) error {
	set := func(node string, value any) error {
		return t.api.Merge(ctx, "/api/v1/nodes/"+node, folder.Object{"metadata": folder.Object{"labels": folder.Object{folder.NodeLabel(t.Name): value}}}, nil)
	}
	nodes, err := t.api.NodeList(ctx)
	for _, n := range nodes {
		if n.Name != node && n.Labels[folder.NodeLabel(t.Name)] != "" {
			err = cmp.Or(err, set(n.Name, nil))
		}
	}
	if err != nil || node == "" {
		return err
	}
	return set(node, folder.Here)
}

// labelHost lets the pods start on the host that has the data.
func (t *task) labelHost(ctx context.Context) error {
	err := t.label(ctx, t.On.Node)
	if kube.IsNotFound(err) {
		return wait.Permanent(err)
	}
	return err
}

func (t *task) start(ctx context.Context) error {
	if err := t.labelHost(ctx); err != nil {
		return err
	}
	if !t.Runs() && !t.Work.Forward() {
		return nil
	}
	all, err := t.scale(ctx, 1)
	if err == nil && len(all) == 0 {
		return wait.Permanent(fmt.Errorf("its Deployment was deleted: `sudo relevo app update %s` makes it again", t.Name))
	}
	return err
}

// endPods succeeds when no pod is left. It waits for the kubelet's word, unless it is forced or the Node is out of service.
func (t *task) endPods(ctx context.Context, force bool) error {
	all, err := t.scale(ctx, 0)
	if err != nil {
		return err
	}
	pods, err := t.api.Pods(ctx, folder.Namespace(t.Name), folder.Label)
	if err != nil {
		return err
	}
	if len(pods) == 0 && slices.ContainsFunc(all, func(d deployment) bool {
		return d.Spec.Replicas > 0 || d.Status.Replicas > 0 || d.Status.ObservedGeneration < d.Metadata.Generation
	}) {
		return errors.New("waiting for the controller manager, which could still make a pod")
	}
	if len(pods) == 0 {
		return nil
	}
	nodes, err := t.api.NodeList(ctx)
	for _, p := range pods {
		if force || slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name == p.Spec.NodeName && n.Off }) {
			err = cmp.Or(err, t.api.Delete(ctx, in(t.Name, "/pods/"+p.Metadata.Name+"?gracePeriodSeconds=0")))
		}
	}
	return cmp.Or(err, fmt.Errorf("waiting for the end of its pod on %s", pods[0].Spec.NodeName))
}

// await waits until each Deployment has a pod that is ready, and the virtual IP leads there.
func (t *task) await(ctx context.Context) error {
	if !t.Runs() && !t.Work.Forward() {
		return nil
	}
	err := t.until(ctx, startLimit, func(ctx context.Context) error {
		var list struct{ Items []deployment }
		pods, err := t.api.Pods(ctx, folder.Namespace(t.Name), folder.Label)
		if err = cmp.Or(err, t.api.Get(ctx, deploymentsOf(t.Name)+"?labelSelector="+folder.Label, &list)); err != nil {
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
		return t.podsReady(ctx, pods, max(1, len(list.Items)))
	})
	door := net.JoinHostPort(t.vip, strconv.Itoa(t.release().Address.Port))
	if err == nil && t.until(ctx, nodePortTimeout, func(ctx context.Context) error { return t.hosts.Reach(ctx, door, time.Second) }) != nil {
		t.warn("its pod is ready, but nothing answers at " + door + ": check the targetPort of its Service, and that the master has kube-proxy and a pod network")
	}
	return err
}

// podsReady succeeds when there are enough pods, and all are ready.
func (t *task) podsReady(ctx context.Context, pods []kube.Pod, least int) error {
	for _, p := range pods {
		if p.Ready() {
			continue
		}
		why, broken := p.Trouble()
		err := errors.New(cmp.Or(why, t.api.Warning(ctx, p), "it starts"))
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

// forget deletes what is left in Kubernetes. The record goes last, so that the next master would go on.
func (t *task) forget(ctx context.Context) error {
	if why := t.Work.Undoes; why != "" {
		t.mu.Lock()
		t.failed[t.Name] = &api.AppFailure{Verb: t.Work.Verb, Why: why}
		t.mu.Unlock()
	}
	// The witnesses keep only the revision, so that a host which is away now cannot bring the record back.
	t.store(ctx, t.witnesses(&t.Record), data.State{Revision: t.stamp.Revision})
	err := t.label(ctx, "")
	for _, path := range []string{"/api/v1/persistentvolumes/" + folder.Volume(t.Name), in(t.Name, ""), recordPath(t.Name)} {
		if err == nil || kube.IsConflict(err) { // a namespace that is being deleted
			err = t.api.Delete(ctx, path)
		}
	}
	return err
}
