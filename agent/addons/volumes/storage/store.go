package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

const (
	recordKey = "record.json"
	stampKey  = "revision.json"
)

// Stored is a record with the version of its ConfigMap, so that no write overwrites one that it has not seen.
type Stored struct {
	plan.Record
	stamp           plan.Stamp
	ResourceVersion string
	uid             string     // of the ConfigMap
	lastingCopy     steps.Copy // as the ConfigMap has it; the record may have a newer [lastCopy]
}

// IsNew reports whether Kubernetes lacks the record.
func (s *Stored) IsNew() bool { return s.ResourceVersion == "" }

// ConfigMap has the fields of a Kubernetes ConfigMap that relevo reads.
type ConfigMap struct {
	Metadata struct{ Name, Namespace, UID, ResourceVersion string }
	Data     map[string]string
}

// decodeRecord parses the record in a ConfigMap. It fails if the record is invalid, or does not belong in that
// ConfigMap.
func (c *Controller) decodeRecord(configMap ConfigMap) (*Stored, error) {
	stored := &Stored{ResourceVersion: configMap.Metadata.ResourceVersion, uid: configMap.Metadata.UID}
	_ = json.Unmarshal([]byte(configMap.Data[stampKey]), &stored.stamp) // An older release has written none.
	err := json.Unmarshal([]byte(configMap.Data[recordKey]), &stored.Record)
	if err == nil && (!c.isRecordOf(stored.Name, configMap.Metadata.Namespace, configMap.Metadata.Name) || !stored.Valid()) {
		err = errors.New("the record is invalid, or belongs to another workload")
	}
	if stored.Copy != nil {
		stored.lastingCopy = stored.Copy.Copy
	}
	return stored, err
}

// isRecordOf reports whether an object has the namespace and the name of a workload's ConfigMap.
func (c *Controller) isRecordOf(workload, namespace, name string) bool {
	return c.workloadOf(workload) != nil && c.namesOf(workload).Record == "/api/v1/namespaces/"+namespace+"/configmaps/"+name
}

// List returns the records that a [Workload.RecordQuery] finds. Invalid records are skipped; their error is reported
// when an operator makes a request for that workload. The records are shared, and must not be changed.
func (c *Controller) List(ctx context.Context, query string) ([]*Stored, error) {
	all, err := kube.List(ctx, c.Kube, &c.Memo, query, func(text json.RawMessage) (*Stored, error) {
		configMap, err := kube.Unmarshal[ConfigMap](text)
		if stored, invalid := c.decodeRecord(configMap); invalid == nil {
			return stored, err
		}
		return nil, err
	})
	all = slices.DeleteFunc(all, func(stored *Stored) bool { return stored == nil })
	if len(all) > 0 {
		c.readLastCopies(ctx)
	}
	for i, stored := range all {
		all[i] = c.withLastCopy(stored)
	}
	return all, err
}

// load reads a record from its ConfigMap. If there is none, it returns a new record with the defaults.
func (c *Controller) load(ctx context.Context, name string) (stored *Stored, err error) {
	var configMap ConfigMap
	if err := c.Kube.Get(kube.Afresh(ctx), c.namesOf(name).Record, &configMap); err != nil {
		return nil, err
	}
	stored = &Stored{Name: name, CopyInterval: plan.DefaultInterval}
	if configMap.Metadata.ResourceVersion != "" { // Get leaves configMap empty if it does not exist.
		if stored, err = c.decodeRecord(configMap); err != nil {
			return nil, fmt.Errorf("the ConfigMap %s in %s is not as relevo wrote it: %w; %s",
				configMap.Metadata.Name, configMap.Metadata.Namespace, err, c.namesOf(name).RepairAdvice)
		}
		c.readLastCopies(ctx)
		stored = c.withLastCopy(stored)
	}
	// A revision names its cluster, which is identified by the UID of the namespace kube-system.
	if stored.stamp.Cluster == "" {
		var system Metadata
		err = c.Kube.Get(ctx, "/api/v1/namespaces/kube-system", &system)
		stored.stamp.Cluster = system.Metadata.UID
	}
	return stored, err
}

// save updates a record's revision, and writes both to its ConfigMap. It fails with a conflict if the ConfigMap has
// changed since it was read.
func (c *Controller) save(ctx context.Context, stored *Stored) error {
	text, err := json.Marshal(stored.Record)
	if err != nil {
		return err
	}
	// The stamp holds the revision, and has a key of its own; see [plan.Stamp].
	stored.stamp = stored.stamp.Update(&stored.Record, c.Hosts.Now())
	stamp, err := json.Marshal(stored.stamp)
	if err != nil {
		return err
	}
	var written ConfigMap
	names := c.namesOf(stored.Name)
	recordPath := names.Record
	labels := names.RecordLabels
	configMap := object{
		"apiVersion": "v1",
		"kind":       "ConfigMap",
		"data":       map[string]string{recordKey: string(text), stampKey: string(stamp)},
		"metadata": map[string]any{
			"name":            path.Base(recordPath),
			"labels":          labels,
			"resourceVersion": stored.ResourceVersion,
		},
	}
	if stored.IsNew() {
		err = c.Kube.Create(ctx, path.Dir(recordPath), configMap, &written)
	} else {
		err = c.Kube.Merge(ctx, recordPath, configMap, &written)
	}
	if err != nil {
		return fmt.Errorf("write the record of %s: %w", api.AppSubject(stored.Name), err)
	}
	stored.ResourceVersion = written.Metadata.ResourceVersion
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
