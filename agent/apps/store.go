package apps

import (
	"context"
	"encoding/json"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
)

const releaseKey = "objects.json"

type secret struct{ Data map[string][]byte }

func releasePath(name string, number int) string { return in(name, "/secrets/"+releaseName(number)) }

func releaseName(number int) string { return "relevo-release-" + strconv.Itoa(number) }

// saveRelease stores objects in a Secret, since they have the passwords.
func saveRelease(ctx context.Context, client storage.Kubernetes, name string, number int, objects []folder.Object) error {
	text, err := json.Marshal(objects)
	if err != nil {
		return err
	}
	return client.Apply(ctx, releasePath(name, number), folder.New(name, "v1", "Secret", releaseName(number), folder.Object{"data": map[string][]byte{releaseKey: text}}))
}

// loadRelease returns those of a release; none for one that is not stored.
func loadRelease(ctx context.Context, client storage.Kubernetes, name string, r *plan.Release) (objects []folder.Object, err error) {
	if r == nil || r.Number == 0 {
		return nil, nil
	}
	var s secret
	if err = client.Get(ctx, releasePath(name, r.Number), &s); err == nil && s.Data != nil {
		err = json.Unmarshal(s.Data[releaseKey], &objects)
	}
	return objects, err
}

// objectPath returns that of an object of an application.
func objectPath(ctx context.Context, client storage.Kubernetes, namespace string, o folder.Object) (string, error) {
	list, err := client.ListPath(ctx, namespace, o.APIVersion(), o.Kind())
	return list + "/" + o.Name(), err
}

func (t *workload) Objects(ctx context.Context, r *plan.Record) (json.RawMessage, error) {
	releases := map[int][]folder.Object{} // by number
	for _, release := range r.Releases() {
		objects, err := loadRelease(ctx, t.env.Kube, r.Name, release)
		if err != nil {
			return nil, err
		}
		if objects != nil {
			releases[release.Number] = objects
		}
	}
	return json.Marshal(releases)
}

func (*workload) Rebuild(ctx context.Context, t *storage.Task, newer *storage.Testimony) error {
	var releases map[int][]folder.Object
	_ = json.Unmarshal(newer.Objects, &releases) // They are left out if they are too large.
	return (&task{t}).rebuild(ctx, &newer.Record, releases)
}

// rebuild gives Kubernetes the objects of a newer record, and leaves no pod.
func (t *task) rebuild(ctx context.Context, r *plan.Record, releases map[int][]folder.Object) error {
	if err := t.Label(ctx, ""); err != nil {
		return err
	}
	if err := t.Kube.Apply(ctx, in(t.Record.Name, ""), folder.NamespaceOf(t.Record.Name, r.Shown().Level)); err != nil {
		return err
	}
	var objects []folder.Object
	release := appliedRelease(r)
	if release != nil {
		objects = releases[release.Number]
	}
	switch {
	case release == nil || objects != nil:
		if err := t.prune(ctx, objects); err != nil {
			return err
		}
	case release.Number != t.Record.Release.Number: // The old image must not get the data.
		r.Work, r.Half = nil, release
	}
	for number, objects := range releases {
		if err := saveRelease(ctx, t.Kube, t.Record.Name, number, objects); err != nil {
			return err
		}
	}
	if objects != nil {
		err := t.applyObjects(ctx, release, objects)
		if kube.Refused(err) {
			r.Work, r.Half = nil, release
			r.Failed = &api.AppFailure{Verb: api.VerbAppUpdate, Why: err.Error()}
		} else if err != nil {
			return err
		}
	}
	return t.Until(ctx, storage.APILimit, func(ctx context.Context) error { return t.endPods(ctx, true) })
}
