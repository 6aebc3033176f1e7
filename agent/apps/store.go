package apps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/claims"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
)

const (
	recordName = "relevo-app"
	recordKey  = "record.json"
	stampKey   = "revision.json"
	releaseKey = "objects.json"
	// The record of a protected namespace names directories that root moves, so it is out of the reach of its users.
	systemConfigMaps = "/api/v1/namespaces/kube-system/configmaps"
)

// stored is a record with the version of its ConfigMap, so that no write overwrites one that it has not seen.
type stored struct {
	plan.Record
	stamp   plan.Stamp
	version string // "" = Kubernetes has no record
}

type configMap struct {
	Metadata struct{ Name, Namespace, ResourceVersion string }
	Data     map[string]string
}

type secret struct{ Data map[string][]byte }

// in returns the path of objects of the core group in the namespace of an application.
func in(name, rest string) string { return "/api/v1/namespaces/" + folder.Namespace(name) + rest }

func recordPath(name string) string {
	if namespace := api.AppNamespace(name); namespace != "" {
		return systemConfigMaps + "/relevo-volumes-" + namespace
	}
	return in(name, "/configmaps/"+recordName)
}

func releasePath(name string, number int) string { return in(name, "/secrets/"+releaseName(number)) }
func releaseName(number int) string              { return "relevo-release-" + strconv.Itoa(number) }

func (c configMap) record() (*stored, error) {
	s := &stored{version: c.Metadata.ResourceVersion}
	_ = json.Unmarshal([]byte(c.Data[stampKey]), &s.stamp) // An older release has written none.
	err := json.Unmarshal([]byte(c.Data[recordKey]), &s.Record)
	found := "/api/v1/namespaces/" + c.Metadata.Namespace + "/configmaps/" + c.Metadata.Name
	if err == nil && (!data.ValidName(s.Name) || recordPath(s.Name) != found || !s.Sound()) {
		err = errors.New("it contradicts itself")
	}
	if err != nil && c.Metadata.Name != recordName {
		return nil, fmt.Errorf("the ConfigMap %s in kube-system is not as relevo wrote it: %w; delete it, and relevo writes it again", c.Metadata.Name, err)
	}
	if err != nil {
		return nil, fmt.Errorf("the ConfigMap %s in %s is not as relevo wrote it: %w; take the change back, or delete that namespace and install again, which keeps the data", recordName, c.Metadata.Namespace, err)
	}
	return s, nil
}

// copy returns a record that shares nothing with this one.
func (s *stored) copy() (r plan.Record) {
	text, _ := json.Marshal(s.Record) // it came from JSON
	_ = json.Unmarshal(text, &r)
	return r
}

// records returns those of all applications. One that cannot be read is left out; an order for it tells why.
func (t *term) records(ctx context.Context) ([]*stored, error) {
	return t.listRecords(ctx, "/api/v1/configmaps?labelSelector="+folder.Label+"&fieldSelector=metadata.name="+recordName)
}

// namespaceRecords returns those of the protected namespaces. An older master does not look for them.
func (t *term) namespaceRecords(ctx context.Context) ([]*stored, error) {
	return t.listRecords(ctx, systemConfigMaps+"?labelSelector="+claims.Label)
}

func (t *term) listRecords(ctx context.Context, query string) (all []*stored, err error) {
	var list struct{ Items []configMap }
	err = t.api.Get(ctx, query, &list)
	for _, c := range list.Items {
		if s, err := c.record(); err == nil {
			all = append(all, s)
		}
	}
	return all, err
}

// load returns the record of an application, or else a new one.
func (t *term) load(ctx context.Context, name string) (s *stored, err error) {
	var c configMap
	if err := t.api.Get(ctx, recordPath(name), &c); err != nil {
		return nil, err
	}
	s = &stored{Record: plan.Record{Name: name, Every: defaultEvery}}
	if c.Metadata.ResourceVersion != "" {
		if s, err = c.record(); err != nil {
			return nil, err
		}
	}
	if s.stamp.Cluster == "" {
		var system metadata
		err = t.api.Get(ctx, "/api/v1/namespaces/kube-system", &system)
		s.stamp.Cluster = system.Metadata.UID
	}
	return s, err
}

func (t *term) save(ctx context.Context, s *stored) error {
	text, err := json.Marshal(s.Record)
	if err != nil {
		return err
	}
	s.stamp = s.stamp.Update(&s.Record, t.hosts.Now())
	stamp, err := json.Marshal(s.stamp)
	if err != nil {
		return err
	}
	var now configMap
	at, labels := recordPath(s.Name), map[string]string{folder.Label: s.Name}
	if s.Namespace() != "" {
		labels = map[string]string{claims.Label: s.Namespace()}
	}
	o := folder.Object{"apiVersion": "v1", "kind": "ConfigMap", "data": map[string]string{recordKey: string(text), stampKey: string(stamp)},
		"metadata": map[string]any{"name": path.Base(at), "labels": labels, "resourceVersion": s.version}}
	if s.version == "" {
		err = t.api.Create(ctx, path.Dir(at), o, &now)
	} else {
		err = t.api.Merge(ctx, at, o, &now)
	}
	if err != nil {
		return fmt.Errorf("write the record of %s: %w", s.Name, err)
	}
	s.version = now.Metadata.ResourceVersion
	return nil
}

// saveRelease stores objects in a Secret, since they have the passwords.
func (t *term) saveRelease(ctx context.Context, name string, number int, objects []folder.Object) error {
	text, err := json.Marshal(objects)
	if err != nil {
		return err
	}
	return t.api.Apply(ctx, releasePath(name, number), folder.New(name, "v1", "Secret", releaseName(number), folder.Object{"data": map[string][]byte{releaseKey: text}}))
}

// objects returns those of a release; none for one that is not stored.
func (t *term) objects(ctx context.Context, name string, r *plan.Release) (objects []folder.Object, err error) {
	if r == nil || r.Number == 0 || api.AppNamespace(name) != "" {
		return nil, nil
	}
	var s secret
	if err = t.api.Get(ctx, releasePath(name, r.Number), &s); err == nil && s.Data != nil {
		err = json.Unmarshal(s.Data[releaseKey], &objects)
	}
	return objects, err
}

// path returns that of an object of an application.
func (t *term) path(ctx context.Context, namespace string, o folder.Object) (string, error) {
	list, err := t.api.ListPath(ctx, namespace, o.APIVersion(), o.Kind())
	return list + "/" + o.Name(), err
}

// metadata is the part of any object that tells whether it is there, and whose it is.
type metadata struct {
	Metadata struct {
		UID, DeletionTimestamp string
		Labels                 map[string]string
	}
	Status struct{ Phase string }
}
