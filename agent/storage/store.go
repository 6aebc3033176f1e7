package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"

	"relevo.dev/relevo/agent/storage/plan"
)

const (
	recordKey = "record.json"
	stampKey  = "revision.json"
)

// Stored is a record with the version of its ConfigMap, so that no write overwrites one that it has not seen.
type Stored struct {
	plan.Record
	stamp   plan.Stamp
	Version string
}

// IsNew reports whether Kubernetes lacks the record.
func (s *Stored) IsNew() bool { return s.Version == "" }

// ConfigMap has the fields of one that are read.
type ConfigMap struct {
	Metadata struct{ Name, Namespace, ResourceVersion string }
	Data     map[string]string
}

func (t *Term) decode(c ConfigMap) (*Stored, error) {
	s := &Stored{Version: c.Metadata.ResourceVersion}
	_ = json.Unmarshal([]byte(c.Data[stampKey]), &s.stamp) // An older release has written none.
	err := json.Unmarshal([]byte(c.Data[recordKey]), &s.Record)
	found := "/api/v1/namespaces/" + c.Metadata.Namespace + "/configmaps/" + c.Metadata.Name
	if err == nil && (t.workload(s.Name) == nil || t.names(s.Name).Record != found || !s.Sound()) {
		err = errors.New("it contradicts itself")
	}
	return s, err
}

// List returns those that the [Workload.RecordQuery] of one kind finds. One that cannot be read is left out; an order for it tells why.
func (t *Term) List(ctx context.Context, query string) (all []*Stored, err error) {
	var list struct{ Items []ConfigMap }
	err = t.Kube.Get(ctx, query, &list)
	for _, c := range list.Items {
		if s, err := t.decode(c); err == nil {
			all = append(all, s)
		}
	}
	return all, err
}

// load returns the record of an application, or else a new one.
func (t *Term) load(ctx context.Context, name string) (s *Stored, err error) {
	var c ConfigMap
	if err := t.Kube.Get(ctx, t.names(name).Record, &c); err != nil {
		return nil, err
	}
	s = &Stored{Record: plan.Record{Name: name, Every: defaultEvery}}
	if c.Metadata.ResourceVersion != "" {
		if s, err = t.decode(c); err != nil {
			return nil, fmt.Errorf("the ConfigMap %s in %s is not as relevo wrote it: %w; %s", c.Metadata.Name, c.Metadata.Namespace, err, t.names(name).Repair)
		}
	}
	if s.stamp.Cluster == "" {
		var system Metadata
		err = t.Kube.Get(ctx, "/api/v1/namespaces/kube-system", &system)
		s.stamp.Cluster = system.Metadata.UID
	}
	return s, err
}

func (t *Term) save(ctx context.Context, s *Stored) error {
	text, err := json.Marshal(s.Record)
	if err != nil {
		return err
	}
	s.stamp = s.stamp.Update(&s.Record, t.Hosts.Now())
	stamp, err := json.Marshal(s.stamp)
	if err != nil {
		return err
	}
	var now ConfigMap
	names := t.names(s.Name)
	at, labels := names.Record, names.RecordLabels
	o := object{"apiVersion": "v1", "kind": "ConfigMap", "data": map[string]string{recordKey: string(text), stampKey: string(stamp)},
		"metadata": map[string]any{"name": path.Base(at), "labels": labels, "resourceVersion": s.Version}}
	if s.IsNew() {
		err = t.Kube.Create(ctx, path.Dir(at), o, &now)
	} else {
		err = t.Kube.Merge(ctx, at, o, &now)
	}
	if err != nil {
		return fmt.Errorf("write the record of %s: %w", s.Name, err)
	}
	s.Version = now.Metadata.ResourceVersion
	return nil
}

// Metadata is the part of any object that tells whether it is there, and whose it is.
type Metadata struct {
	Metadata struct {
		UID, DeletionTimestamp string
		Labels                 map[string]string
	}
	Status struct{ Phase string }
}
