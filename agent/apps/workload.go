package apps

import (
	"context"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/podspec"
)

const (
	recordName = "relevo-app"
	// nodePortTimeout limits the wait for kube-proxy to route to a ready pod.
	nodePortTimeout = 20 * time.Second
)

// workload implements [storage.Workload] for applications.
type workload struct {
	Rules
	env storage.Env

	mu     sync.Mutex
	failed map[string]*api.AppFailure // installs that were rolled back, and have no record any more
}

// NewWorkload is the [storage.Kind] of applications.
func NewWorkload(env storage.Env) storage.Workload {
	return &workload{env: env, failed: map[string]*api.AppFailure{}}
}

// in returns the path of objects of the core group in the namespace of an application.
func in(name, rest string) string { return "/api/v1/namespaces/" + folder.Namespace(name) + rest }

func (*workload) Names(name string) (storage.Names, bool) {
	return storage.Names{Namespace: folder.Namespace(name), NodeLabel: folder.NodeLabel(name), Record: in(name, "/configmaps/"+recordName),
		RecordLabels: map[string]string{folder.Label: name}, Repair: "take the change back, or delete that namespace and install again, which keeps the data",
		GiveUp: api.AppCommand("remove", name, "--purge"), PendingAdvice: interruptedUpdateAdvice(name)}, folder.ValidName(name)
}

func (*workload) RecordQuery() string {
	return "/api/v1/configmaps?labelSelector=" + folder.Label + "&fieldSelector=metadata.name=" + recordName
}

func (*workload) Run(context.Context)                                   {}
func (*workload) Problems([]plan.Record) []api.Problem                  { return nil }
func (*workload) Maintain(context.Context, *storage.Task) (bool, error) { return false, nil }

// MarkMisfits marks none: app.yaml has all that an application needs.
func (*workload) MarkMisfits(context.Context, *plan.Record, []plan.HostInfo, []kube.Node) error {
	return nil
}

// Tied finds nothing: an application has no other claim.
func (*workload) Tied(context.Context, *plan.Record, plan.Place) (string, error) { return "", nil }

func (t *workload) Pods(ctx context.Context, r *plan.Record) ([]kube.Pod, error) {
	return t.env.Kube.Pods(ctx, folder.Namespace(r.Name), folder.Label)
}

func (t *workload) Templates(ctx context.Context, r *plan.Record) (podspec.Templates, error) {
	all, err := t.templates(ctx, deploymentsOf(r.Name))
	return all[folder.Namespace(r.Name)], err
}

// templates returns those of the applications' Deployments in a collection, by namespace.
func (t *workload) templates(ctx context.Context, path string) (map[string]podspec.Templates, error) {
	var list struct {
		Items []struct {
			Metadata struct{ Namespace string }
			Spec     struct{ Template podspec.Template }
		}
	}
	err := t.env.Kube.Get(ctx, path+"?labelSelector="+folder.Label, &list)
	all := map[string]podspec.Templates{}
	for _, d := range list.Items {
		all[d.Metadata.Namespace] = append(all[d.Metadata.Namespace], d.Spec.Template)
	}
	return all, err
}

func (t *workload) Stop(ctx context.Context, s *storage.Task) error {
	return (&task{s}).endPods(ctx, false)
}
func (t *workload) Start(ctx context.Context, s *storage.Task) error { return (&task{s}).start(ctx) }
func (t *workload) Await(ctx context.Context, s *storage.Task) error { return (&task{s}).await(ctx) }

func (t *workload) States(ctx context.Context) (states []api.App, err error) {
	all, err := t.list(ctx)
	for _, a := range all {
		states = append(states, a.App)
	}
	return states, err
}

// list tells how the installed applications are.
func (t *workload) list(ctx context.Context) (out []installed, err error) {
	all, err := t.env.Records.List(ctx, t.RecordQuery())
	if err != nil {
		return nil, err
	}
	var pods []kube.Pod
	var templates map[string]podspec.Templates
	if len(all) > 0 {
		if pods, err = t.env.Kube.Pods(ctx, "", folder.Label); err != nil {
			return nil, err
		}
		if templates, err = t.templates(ctx, "/apis/apps/v1/deployments"); err != nil {
			return nil, err
		}
	}
	for _, s := range all {
		own := slices.DeleteFunc(slices.Clone(pods), func(p kube.Pod) bool { return p.Metadata.Namespace != folder.Namespace(s.Name) })
		a := t.env.Records.Describe(&s.Record, own)
		if a.State == api.AppDown && s.Half == nil && t.env.Hosts.Alive(s.On.Host) && storage.LacksNode(ctx, t.env.Kube, s.On) {
			a.Why = s.On.Host + ", which has its data, is not a Node any more: `sudo relevo app move " + s.Name + "` moves it without loss"
		}
		storage.AddUncopied(&a, templates[folder.Namespace(s.Name)])
		out = append(out, installed{a, s.Shown().Sum})
		if !t.env.Records.Watches(s.Name) { // a person has restored its namespace
			t.env.Records.Enqueue(s.Name)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, failure := range t.failed {
		if !slices.ContainsFunc(all, func(s *storage.Stored) bool { return s.Name == name }) {
			out = append(out, installed{App: api.App{Name: name, AppInfo: api.AppInfo{Title: api.Words{"en": name}}, State: api.AppAvailable, Failed: failure}})
		}
	}
	return out, nil
}
