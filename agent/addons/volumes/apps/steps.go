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

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// noNode makes [storage.Task.SetDataLabel] remove the label from all Nodes, so that no new pod can be scheduled.
const noNode = ""

// task is a step for an application.
type task struct{ *storage.Task }

// Do runs the named step of an operation on an application. Package storage runs the generic steps itself, and calls
// Do for the rest.
func (w *workload) Do(ctx context.Context, base *storage.Task, step string) error {
	t := &task{base}
	switch step {
	case plan.Pull:
		return t.pull(ctx)
	case StepDirectory:
		layout := t.targetRelease().Data                                                     // the owner and the subdirectories of the data directory
		return t.RunOnHost(ctx, t.Record.Primary, steps.Make, steps.Args{Data: layout}, nil) // It has no result.
	case StepApply:
		if release := t.targetRelease(); release.HasCertificate() {
			certify := func(ctx context.Context) error {
				_, err := w.ensureCertificate(ctx, t.Record.Name, release.Address)
				return err
			}
			if !appliesNext(t.Record.Work) {
				_ = certify(ctx) // A rollback must not fail for that. Maintain tries again, and reports it.
			} else if err := t.Retry(ctx, storage.APILimit, certify); err != nil {
				return err
			}
		}
		return t.Retry(ctx, storage.APILimit, t.apply)
	case plan.Commit:
		// After this step, Record.Advance makes the new release N+1 the installed one; Record.Release is still N. The
		// step itself only deletes the Secret of release N-1. If that fails, the Secret stays until the namespace is
		// deleted.
		_ = t.Kube.Delete(ctx, releasePath(t.Record.Name, t.Record.Release.Number-1))
		return nil
	case StepRemove:
		var keepNone []folder.Object
		return t.Retry(ctx, storage.APILimit, func(ctx context.Context) error { return t.prune(ctx, keepNone) })
	case plan.Forget:
		// The record is about to be deleted, so keep the reason of a failed install in memory, for the list.
		if why := t.Record.Work.RollbackReason; why != "" {
			w.mu.Lock()
			w.failed[t.Record.Name] = &api.AppFailure{Verb: t.Record.Work.Verb, Why: why}
			w.mu.Unlock()
		}
		return t.Retry(ctx, storage.APILimit, t.forget)
	}
	return storage.UnknownStep(step)
}

// pull fetches the application's images on the primary. It also tries the copy target, since the internet may be down
// at a failover; a failure there is only a warning. A move fetches them only on its target, and so does a prefetch, an
// operation whose only step is to fetch images ahead of a failover.
func (t *task) pull(ctx context.Context) error {
	required := t.Record.Primary
	optional := t.Record.CopyTarget
	if t.Record.Work.Verb == api.VerbAppMove || t.Record.Work.IsPrefetch() {
		required = t.Record.Work.Target
		optional = plan.Place{}
	}
	var objects []folder.Object
	err := t.Retry(ctx, storage.APILimit, func(ctx context.Context) (err error) {
		objects, err = t.targetObjects(ctx)
		return err
	})
	if err == nil {
		err = t.pullOn(ctx, required, objects)
	}
	if err == nil && storage.Usable(t.Hosts, optional.Host) {
		if err := t.pullOn(ctx, optional, objects); err != nil {
			t.Warn("it could not come back on " + optional.Host + " now: " + err.Error())
		}
	}
	return err
}

// pullOn fetches the images of some objects on a host, after applying the Secrets that the registry needs.
func (t *task) pullOn(ctx context.Context, place plan.Place, objects []folder.Object) error {
	templates := folder.TemplatesOf(objects)
	for _, object := range objects {
		if object.Kind() != "Secret" || !slices.Contains(templates.PullSecrets(), object.Name()) {
			continue
		}
		if err := t.Retry(ctx, storage.APILimit, func(ctx context.Context) error {
			return t.applyObject(ctx, object)
		}); err != nil {
			return err
		}
	}
	// PullImages works by creating a temporary pod. In a namespace that the user owns, it gives up if Kubernetes
	// rejects that pod. This namespace is relevo's, and may be so new that it lacks its ServiceAccount, so it has to
	// retry.
	const usersNamespace = false
	return t.PullImages(ctx, place, templates, usersNamespace)
}

// targetRelease returns the release that the work applies: the new one, or in a rollback the committed one.
func (t *task) targetRelease() *plan.Release {
	if appliesNext(t.Record.Work) {
		return t.Record.Work.NextRelease
	}
	return &t.Record.Release
}

// targetObjects loads the objects of the release that the work applies. A missing Secret is a permanent error.
func (t *task) targetObjects(ctx context.Context) ([]folder.Object, error) {
	objects, err := loadRelease(ctx, t.Kube, t.Record.Name, t.targetRelease())
	if err == nil && objects == nil {
		err = wait.Permanent(fmt.Errorf("its Secret %s was deleted: `sudo relevo app update %s` makes it again",
			releaseName(t.targetRelease().Number), t.Record.Name))
	}
	return objects, err
}

// applyObject creates or updates an object in the application's namespace.
func (t *task) applyObject(ctx context.Context, object folder.Object) error {
	path, err := objectPath(ctx, t.Kube, folder.Namespace(t.Record.Name), object)
	if err == nil {
		err = t.Kube.Apply(ctx, path, object)
	}
	if errors.Is(err, kube.ErrKind) && object.Name() == folder.Redirect { // A restored cluster may not have Traefik's kinds yet.
		return nil
	}
	if err != nil {
		return fmt.Errorf("apply %s: %w", object.Ref(), err)
	}
	return nil
}

// apply creates or updates the Kubernetes objects of the release being applied, and deletes those that only other
// releases have. It starts no pod: that is left to the Start step.
func (t *task) apply(ctx context.Context) error {
	objects, err := t.targetObjects(ctx)
	if err != nil {
		return err
	}
	// A new Deployment gets a pod at once, which can run on whichever Node has the data label. After a removal that may
	// even be a former primary. So take the label off all Nodes; Start puts it on the primary's.
	if err := t.SetDataLabel(ctx, noNode); err != nil {
		return err
	}
	// Delete before applying, since a node port may go from one Service to another.
	if err := t.prune(ctx, objects); err != nil {
		return err
	}
	return t.applyObjects(ctx, t.targetRelease(), objects)
}

// applyObjects applies the namespace, the PersistentVolume, its claim, and then the objects of a release. If an old
// volume is in the way, it deletes that and fails, so that the caller retries.
func (t *task) applyObjects(ctx context.Context, release *plan.Release, objects []folder.Object) error {
	if err := t.Kube.Apply(ctx, namespacePath(t.Record.Name, ""), folder.NamespaceOf(t.Record.Name, release.Level)); err != nil {
		return err
	}
	volume, claim := folder.VolumeOf(t.Record.Name, steps.Path(t.Record.Name))
	path := "/api/v1/persistentvolumes/" + volume.Name()
	var existing storage.Metadata
	if err := t.Kube.Get(ctx, path, &existing); err != nil {
		return err
	}
	if existing.Status.Phase == "Released" || existing.Metadata.DeletionTimestamp != "" { // It would take no other claim.
		if err := t.Kube.Delete(ctx, path); err != nil {
			return err
		}
		return fmt.Errorf("waiting for the old PersistentVolume %s to be deleted", volume.Name())
	}
	if err := t.Kube.Apply(ctx, path, volume); err != nil {
		return err
	}
	for _, object := range append([]folder.Object{claim}, objects...) {
		if err := t.applyObject(ctx, object); err != nil {
			return err
		}
	}
	return nil
}

// prune deletes the objects of the record's releases, except for those in keep, the answers and the passwords. The
// certificate goes with the Ingress.
func (t *task) prune(ctx context.Context, keep []folder.Object) error {
	for _, release := range t.Record.Releases() {
		objects, err := loadRelease(ctx, t.Kube, t.Record.Name, release)
		if err != nil {
			return err
		}
		for _, object := range objects {
			if object.SurvivesRemoval() ||
				slices.ContainsFunc(keep, func(k folder.Object) bool { return k.Ref() == object.Ref() }) {
				continue
			}
			path, err := objectPath(ctx, t.Kube, folder.Namespace(t.Record.Name), object)
			if err == nil {
				err = t.Kube.Delete(ctx, path)
			}
			if err == nil && object.Ref() == "ingress/"+folder.Web {
				err = t.Kube.Delete(ctx, certificatePath(t.Record.Name))
			}
			// ErrKind means that the cluster does not know the object's kind, so there is nothing to delete.
			if err != nil && !errors.Is(err, kube.ErrKind) {
				return err
			}
		}
	}
	return nil
}

// deploymentsPath returns the API path of an application's Deployments.
func deploymentsPath(name string) string {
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
	err := t.Kube.Get(ctx, deploymentsPath(t.Record.Name)+"?labelSelector="+folder.Label, &list)
	for _, d := range list.Items {
		if d.Spec.Replicas != replicas {
			path := deploymentsPath(t.Record.Name) + "/" + d.Metadata.Name + "/scale"
			patch := folder.Object{"spec": folder.Object{"replicas": replicas}}
			err = cmp.Or(err, t.Kube.Merge(ctx, path, patch, nil))
		}
	}
	return list.Items, err
}

// staysStopped reports whether the work must start no pod, because the application is stopped or removed. An install
// or update always starts its new release.
func (t *task) staysStopped() bool {
	return !t.Record.ShouldRun() && !appliesNext(t.Record.Work)
}

// start labels the primary's Node, and scales the Deployments to one unless the application is to stay stopped.
func (t *task) start(ctx context.Context) error {
	if err := t.LabelPrimary(ctx); err != nil {
		return err
	}
	if t.staysStopped() {
		return nil
	}
	all, err := t.scale(ctx, 1)
	if err == nil && len(all) == 0 {
		return wait.Permanent(fmt.Errorf("its Deployment was deleted: `sudo relevo app update %s` makes it again",
			t.Record.Name))
	}
	return err
}

// endPods scales the Deployments to zero and deletes their pods. It returns nil only when none is left and none can
// appear, so callers retry it. With force it does not wait for the kubelet.
func (t *task) endPods(ctx context.Context, force bool) error {
	all, err := t.scale(ctx, 0)
	if err != nil {
		return err
	}
	pods, err := t.Kube.Pods(ctx, folder.Namespace(t.Record.Name), folder.Label)
	if err != nil {
		return err
	}
	// Until the controller manager has acted on the scale-down, it may still create a pod. all shows the Deployments as
	// they were before this call scaled them, so only a later call can see that it has.
	stillScalingDown := slices.ContainsFunc(all, func(d deployment) bool {
		return d.Spec.Replicas > 0 || d.Status.Replicas > 0 || d.Status.ObservedGeneration < d.Metadata.Generation
	})
	if len(pods) == 0 && stillScalingDown {
		return errors.New("waiting for the controller manager, which could still make a pod")
	}
	const exceptNone = ""
	if err := t.DeletePods(ctx, pods, exceptNone, force); err != nil {
		return err
	}
	if len(pods) == 0 {
		return nil
	}
	// DeletePods ignores pods without a Node, and returns nil only if it found no others. So these pods have no Node.
	return errors.New("waiting for the end of a pod that has no Node yet")
}

// await waits until each Deployment has a ready pod. It then warns if the application does not answer at the virtual
// IP. It returns at once if the application is meant to stay stopped.
func (t *task) await(ctx context.Context) error {
	if t.staysStopped() {
		return nil
	}
	if err := t.AwaitPods(ctx, t.checkReady); err != nil {
		return err
	}
	address := net.JoinHostPort(t.VIP, strconv.Itoa(t.targetRelease().Address.Port))
	if t.targetRelease().Address.HasIngress() {
		t.awaitIngress(ctx, address)
		return nil
	}
	connect := func(ctx context.Context) error { return t.Hosts.ProbeTCP(ctx, address, time.Second) }
	if err := t.Retry(ctx, routeTimeout, connect); err != nil {
		t.Warn("its pod is ready, but nothing answers at " + address +
			": check the targetPort of its Service, and that the master has kube-proxy and a pod network")
	}
	return nil
}

// awaitIngress warns if the ingress controller at an address does not take up the Ingress of a new release. Other work
// does not wait for the controller, which may have failed with the same host.
func (t *task) awaitIngress(ctx context.Context, address string) {
	if !appliesNext(t.Record.Work) && t.Record.Work.Verb != api.VerbAppInstall { // An install has committed by now.
		return
	}
	served := func(ctx context.Context) error {
		certificate, err := loadCertificate(ctx, t.Kube, t.Record.Name)
		if certificate == nil || len(certificate.DNSNames) == 0 {
			return cmp.Or(err, errors.New("waiting for its certificate"))
		}
		return checkServed(ctx, address, certificate)
	}
	if err := t.Retry(ctx, routeTimeout, served); err != nil {
		t.Warn("its pod is ready, but " + address + " does not serve its certificate: check the ingress controller, " +
			"and the class in `kubectl -n " + folder.Namespace(t.Record.Name) + " get ingress`")
	}
}

// checkReady fails until each Deployment has a ready pod. The error is permanent if Kubernetes refuses to create one.
func (t *task) checkReady(ctx context.Context) error {
	var list struct{ Items []deployment }
	pods, err := t.Kube.Pods(ctx, folder.Namespace(t.Record.Name), folder.Label)
	if err != nil {
		return err
	}
	if err := t.Kube.Get(ctx, deploymentsPath(t.Record.Name)+"?labelSelector="+folder.Label, &list); err != nil {
		return err
	}
	pods = slices.DeleteFunc(pods, func(p kube.Pod) bool { return p.Metadata.DeletionTimestamp != "" })
	podMissing := len(pods) < len(list.Items) // Each Deployment has one pod.
	for _, d := range list.Items {
		statusCurrent := d.Status.ObservedGeneration == d.Metadata.Generation // Else it may describe an earlier release.
		for _, c := range d.Status.Conditions {
			if c.Type == "ReplicaFailure" && c.Status == "True" && podMissing && statusCurrent {
				return wait.Permanent(errors.New("Kubernetes refuses its pod: " + c.Message))
			}
		}
	}
	// A crashing pod ends the wait, except in a move: that release has run before, so it is given time to recover.
	mayCrash := t.Record.Work.Verb == api.VerbAppMove
	minPods := max(1, len(list.Items)) // An application without any Deployment must not count as ready.
	return t.CheckPodsReady(ctx, pods, minPods, mayCrash)
}

// forget marks the application as deleted on the hosts' disks, and deletes its Node label, volume, namespace and
// record. The record goes last, so that after an interruption the next master still finds it and finishes the job.
func (t *task) forget(ctx context.Context) error {
	t.Tombstone(ctx)
	err := t.SetDataLabel(ctx, noNode)
	paths := []string{
		"/api/v1/persistentvolumes/" + steps.VolumeName(t.Record.Name),
		namespacePath(t.Record.Name, ""),
		namespacePath(t.Record.Name, "/configmaps/"+recordName),
	}
	for _, path := range paths {
		if err == nil || kube.IsConflict(err) { // A conflict means that the namespace is being deleted already.
			err = t.Kube.Delete(ctx, path)
		}
	}
	return err
}
