package apps

import (
	"context"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

const (
	recordName = "relevo-app"
	// routeTimeout limits the wait for kube-proxy or the ingress controller to route to a ready pod.
	routeTimeout = 20 * time.Second
)

// workload implements [storage.Workload] for applications.
type workload struct {
	Rules
	env             storage.Env
	authority       Authority
	hasCertificates chan struct{} // delivers when renewals is not empty

	mu       sync.Mutex
	failed   map[string]*api.AppFailure // installs that were rolled back, and have no record any more
	renewals map[string]renewal
}

// Kind returns the [storage.Kind] of applications, which get their certificates from an authority.
func Kind(authority Authority) storage.Kind {
	return func(env storage.Env) storage.Workload {
		return &workload{
			env:             env,
			authority:       authority,
			hasCertificates: make(chan struct{}, 1),
			failed:          map[string]*api.AppFailure{},
			renewals:        map[string]renewal{},
		}
	}
}

// namespacePath returns the API path of an application's namespace, followed by rest.
func namespacePath(name, rest string) string {
	return "/api/v1/namespaces/" + folder.Namespace(name) + rest
}

// Names returns the Kubernetes names of an application, and whether an application can have this name.
func (*workload) Names(name string) (storage.Names, bool) {
	return storage.Names{
		Namespace:     folder.Namespace(name),
		NodeLabel:     folder.NodeLabel(name),
		Record:        namespacePath(name, "/configmaps/"+recordName),
		RecordLabels:  map[string]string{folder.Label: name},
		RepairAdvice:  "take the change back, or delete that namespace and install again, which keeps the data",
		GiveUpCommand: api.AppCommand("remove", name, "--purge"),
		PendingAdvice: interruptedUpdateAdvice(name),
	}, folder.ValidName(name)
}

// RecordQuery returns the API path that lists the records of all applications.
func (*workload) RecordQuery() string {
	return "/api/v1/configmaps?labelSelector=" + folder.Label + "&fieldSelector=metadata.name=" + recordName
}

// MarkUnfitHosts marks no host: an application's needs are all in its record, where storage checks them.
func (*workload) MarkUnfitHosts(context.Context, *plan.Record, []plan.HostInfo, []kube.Node) error {
	return nil
}

// WhyPinned returns "": an application has no other claim that could tie its pods to a host.
func (*workload) WhyPinned(context.Context, *plan.Record, plan.Place) (string, error) { return "", nil }

// Pods returns the pods of an application.
func (w *workload) Pods(ctx context.Context, record *plan.Record) ([]kube.Pod, error) {
	return w.env.Kube.Pods(ctx, folder.Namespace(record.Name), folder.Label)
}

// Templates returns the pod templates of an application's Deployments.
func (w *workload) Templates(ctx context.Context, record *plan.Record) (podspec.Templates, error) {
	all, err := w.templatesByNamespace(ctx, deploymentsPath(record.Name))
	return all[folder.Namespace(record.Name)], err
}

// templatesByNamespace returns the pod templates of relevo's Deployments below an API path.
func (w *workload) templatesByNamespace(ctx context.Context, path string) (map[string]podspec.Templates, error) {
	var list struct {
		Items []struct {
			Metadata struct{ Namespace string }
			Spec     struct{ Template podspec.Template }
		}
	}
	err := w.env.Kube.Get(ctx, path+"?labelSelector="+folder.Label, &list)
	all := map[string]podspec.Templates{}
	for _, d := range list.Items {
		all[d.Metadata.Namespace] = append(all[d.Metadata.Namespace], d.Spec.Template)
	}
	return all, err
}

// Stop makes one attempt to end the application's pods gracefully, and returns nil when none is left.
func (w *workload) Stop(ctx context.Context, current *storage.Task) error {
	const force = false
	return (&task{current}).endPods(ctx, force)
}

// Start lets the application's pods start on the primary.
func (w *workload) Start(ctx context.Context, current *storage.Task) error {
	return (&task{current}).start(ctx)
}

// Await waits until the application's pods are ready.
func (w *workload) Await(ctx context.Context, current *storage.Task) error {
	return (&task{current}).await(ctx)
}

// States returns the status of each installed application.
func (w *workload) States(ctx context.Context) (states []api.App, err error) {
	all, err := w.list(ctx)
	for _, app := range all {
		states = append(states, app.App)
	}
	return states, err
}

// list returns the status of each installed application, and of installs that have failed and left no record. It
// starts a worker for a record that has none.
func (w *workload) list(ctx context.Context) (out []installed, err error) {
	all, err := w.env.Records.List(ctx, w.RecordQuery())
	if err != nil {
		return nil, err
	}
	var pods []kube.Pod
	var templates map[string]podspec.Templates
	if len(all) > 0 {
		const allNamespaces = ""
		if pods, err = w.env.Kube.Pods(ctx, allNamespaces, folder.Label); err != nil {
			return nil, err
		}
		if templates, err = w.templatesByNamespace(ctx, "/apis/apps/v1/deployments"); err != nil {
			return nil, err
		}
	}
	for _, stored := range all {
		own := slices.DeleteFunc(slices.Clone(pods), func(p kube.Pod) bool {
			return p.Metadata.Namespace != folder.Namespace(stored.Name)
		})
		app := w.env.Records.Describe(&stored.Record, own)
		// Look for a deleted Node only if neither an interrupted update nor a silent host explains why it is down.
		if app.State == api.AppDown &&
			stored.PendingRelease == nil &&
			w.env.Hosts.Alive(stored.Primary.Host) &&
			storage.LacksNode(ctx, w.env.Kube, stored.Primary) {
			app.Why = stored.Primary.Host + ", which has its data, is not a Node any more: `sudo relevo app move " +
				stored.Name + "` moves it without loss"
		}
		// Tell of what its pods store outside the copied volume.
		storage.AddUncopied(&app, templates[folder.Namespace(stored.Name)])
		out = append(out, installed{App: app, Sum: stored.DisplayRelease().Sum})
		if !w.env.Records.HasWorker(stored.Name) { // a person has restored its namespace
			w.env.Records.Enqueue(stored.Name)
		}
	}
	return append(out, w.failedInstalls(all)...), nil
}

// failedInstalls returns the installs that were rolled back, as available applications with the reason of the failure.
// It leaves out those that have a record in all, which are listed by that record.
func (w *workload) failedInstalls(all []*storage.Stored) (out []installed) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, failure := range w.failed {
		if !slices.ContainsFunc(all, func(s *storage.Stored) bool { return s.Name == name }) {
			out = append(out, installed{
				Name:   name,
				Title:  api.Words{"en": name},
				State:  api.AppAvailable,
				Failed: failure,
			})
		}
	}
	return out
}
