package apps

import (
	"context"
	"encoding/json"
	"strconv"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

const releaseKey = "objects.json"

type secret struct{ Data map[string][]byte }

// releasePath returns the API path of the Secret with the objects of a release.
func releasePath(name string, number int) string {
	return namespacePath(name, "/secrets/"+releaseName(number))
}

// releaseName returns the name of the Secret with the objects of a release.
func releaseName(number int) string { return "relevo-release-" + strconv.Itoa(number) }

// saveRelease stores the objects of a release. They include passwords, so they go into a Secret.
func saveRelease(ctx context.Context, client storage.Kubernetes, name string, number int, objects []folder.Object) error {
	text, err := json.Marshal(objects)
	if err != nil {
		return err
	}
	fields := folder.Object{"data": map[string][]byte{releaseKey: text}}
	return client.Apply(ctx, releasePath(name, number), folder.NewObject(name, "v1", "Secret", releaseName(number), fields))
}

// loadRelease returns the stored objects of a release, or nil if there are none.
func loadRelease(ctx context.Context, client storage.Kubernetes, name string, release *plan.Release) (objects []folder.Object, err error) {
	if release == nil || release.Number == neverInstalled {
		return nil, nil
	}
	var s secret
	// A missing Secret is no error, and leaves s.Data nil.
	if err = client.Get(ctx, releasePath(name, release.Number), &s); err == nil && s.Data != nil {
		err = json.Unmarshal(s.Data[releaseKey], &objects)
	}
	return objects, err
}

// objectPath returns the API path of an object in a namespace.
func objectPath(ctx context.Context, client storage.Kubernetes, namespace string, object folder.Object) (string, error) {
	list, err := client.ListPath(ctx, namespace, object.APIVersion(), object.Kind())
	return list + "/" + object.Name(), err
}

// Objects returns the objects of the record's releases as JSON. The hosts save that beside the record, for Rebuild.
func (w *workload) Objects(ctx context.Context, record *plan.Record) (json.RawMessage, error) {
	releases := map[int][]folder.Object{} // by number
	for _, release := range record.Releases() {
		objects, err := loadRelease(ctx, w.env.Kube, record.Name, release)
		if err != nil {
			return nil, err
		}
		if objects != nil {
			releases[release.Number] = objects
		}
	}
	return json.Marshal(releases)
}

// Rebuild gives Kubernetes the objects of a newer record from the hosts' disks, after a restore of the cluster.
func (*workload) Rebuild(ctx context.Context, current *storage.Task, newer *storage.SavedRecord) error {
	var releases map[int][]folder.Object
	_ = json.Unmarshal(newer.Objects, &releases) // They are left out if they are too large.
	return (&task{current}).rebuild(ctx, &newer.Record, releases)
}

// rebuild brings an application's Kubernetes objects up to date after the datastore was restored from a backup. Such a
// restore takes the objects and t.Record back in time, but not the data on the hosts. newer is the later record that
// the hosts kept on disk, and releases has its objects by release number, unless they were too large to keep. rebuild
// applies those objects, and force-deletes all pods. If it cannot put the right release in place, it sets
// newer.PendingRelease, as after an interrupted update: the application then stays down until the owner acts.
func (t *task) rebuild(ctx context.Context, newer *plan.Record, releases map[int][]folder.Object) error {
	// Pods can start only on a Node with the data label, so removing it keeps new ones from starting.
	if err := t.SetDataLabel(ctx, noNode); err != nil {
		return err
	}
	if err := t.Kube.Apply(ctx, namespacePath(t.Record.Name, ""), folder.NamespaceOf(t.Record.Name, newer.DisplayRelease().Level)); err != nil {
		return err
	}
	var objects []folder.Object
	release := appliedRelease(newer)
	if release != nil {
		objects = releases[release.Number]
	}
	objectsKnown := release == nil || objects != nil // Without a release, no object should exist.
	switch {
	case objectsKnown:
		if err := t.prune(ctx, objects); err != nil {
			return err
		}
	// The right objects are unknown, and the backup has those of another release, which must not start on this data.
	case release.Number != t.Record.Release.Number:
		newer.Work = nil
		newer.PendingRelease = release
	}
	for number, objects := range releases {
		if err := saveRelease(ctx, t.Kube, t.Record.Name, number, objects); err != nil {
			return err
		}
	}
	if objects != nil {
		err := t.applyObjects(ctx, release, objects)
		if kube.Refused(err) { // A retry would be refused too, so the owner has to update or restore.
			newer.Work = nil
			newer.PendingRelease = release
			newer.Failed = &api.AppFailure{Verb: api.VerbAppUpdate, Why: err.Error()}
		} else if err != nil {
			return err
		}
	}
	const force = true // The pod objects come from the backup, so no kubelet is waited for.
	return t.Retry(ctx, storage.APILimit, func(ctx context.Context) error { return t.endPods(ctx, force) })
}
