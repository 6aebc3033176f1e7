package storage

import (
	"context"
	"encoding/json"
	"path"
	"sync"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// A write to a ConfigMap waits for a flush on the master and its standby, and one to a Lease does not. So a routine copy
// is noted in a Lease beside the record. Without that note the copy only looks older than it is, until the next one: a
// failover asks the host that has it.

const (
	leasesGroup = "/apis/coordination.k8s.io/v1"
	// lastCopyKey is the label of such a Lease, and its annotation with the [lastCopy].
	lastCopyKey = "relevo.dev/last-copy"
)

// lastCopy is a copy that is newer than the one in a record's ConfigMap.
type lastCopy struct {
	Name string `json:"name"` // of the record
	// Amends is the resourceVersion of the ConfigMap. So any write to that voids the note, also by a release that knows
	// nothing of it.
	Amends string     `json:"amends"`
	Copy   steps.Copy `json:"copy"`
}

// lastCopies has the content of the Leases. Only the master writes them, so it reads them once.
type lastCopies struct {
	mu     sync.Mutex
	read   bool
	byName map[string]lastCopy
}

// readLastCopies reads what earlier masters have noted, unless that is done. After a failure the next call tries again.
func (c *Controller) readLastCopies(ctx context.Context) {
	known := &c.lastCopies
	known.mu.Lock()
	read := known.read
	known.mu.Unlock()
	if read {
		return
	}
	var leases struct {
		Items []struct {
			Metadata struct {
				Name, Namespace string
				Annotations     map[string]string
			}
		}
	}
	if c.Kube.Get(kube.Afresh(ctx), leasesGroup+"/leases?labelSelector="+lastCopyKey, &leases) != nil {
		return
	}
	known.mu.Lock()
	defer known.mu.Unlock()
	known.read = true
	for _, lease := range leases.Items {
		var noted lastCopy
		if json.Unmarshal([]byte(lease.Metadata.Annotations[lastCopyKey]), &noted) != nil {
			continue
		}
		_, hasNewer := known.byName[noted.Name]
		if !hasNewer && c.isRecordOf(noted.Name, lease.Metadata.Namespace, lease.Metadata.Name) {
			known.byName[noted.Name] = noted
		}
	}
}

// withLastCopy returns a record with its newest routine copy. It does not change stored, which may be shared.
func (c *Controller) withLastCopy(stored *Stored) *Stored {
	c.lastCopies.mu.Lock()
	noted := c.lastCopies.byName[stored.Name]
	c.lastCopies.mu.Unlock()
	if stored.Copy == nil || noted.Amends != stored.ResourceVersion {
		return stored
	}
	amended := *stored
	amended.Copy = &plan.Copy{Place: stored.Copy.Place, Copy: noted.Copy}
	return &amended
}

// onlyCopyIsNewer reports whether the record differs from an earlier state by nothing but a routine copy.
func (s *Stored) onlyCopyIsNewer(before plan.Record) bool {
	if s.Copy == nil || before.Copy == nil || s.Copy.Place != before.Copy.Place {
		return false
	}
	// A master without the note needs to know that there is data, and roughly how much, to notice when it vanishes.
	if hasGrown := s.Copy.Shrunk(s.lastingCopy); hasGrown {
		return false
	}
	before.Copy = s.Copy
	return EqualJSON(before, s.Record)
}

// saveLastCopy notes the record's copy in its Lease. If that is refused, as by a policy, it saves the whole record.
func (c *Controller) saveLastCopy(ctx context.Context, stored *Stored) error {
	noted := lastCopy{Name: stored.Name, Amends: stored.ResourceVersion, Copy: stored.Copy.Copy}
	text, err := json.Marshal(noted)
	if err != nil {
		return err
	}
	recordPath := c.namesOf(stored.Name).Record
	name := path.Base(recordPath)
	namespace := path.Base(path.Dir(path.Dir(recordPath)))
	lease := object{
		"apiVersion": "coordination.k8s.io/v1",
		"kind":       "Lease",
		"metadata": object{
			"name":        name,
			"labels":      map[string]string{lastCopyKey: ""},
			"annotations": map[string]string{lastCopyKey: string(text)},
			// Kubernetes deletes the Lease with the record.
			"ownerReferences": []object{{"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": stored.uid}},
		},
	}
	if err := c.Kube.Apply(ctx, leasesGroup+"/namespaces/"+namespace+"/leases/"+name, lease); err != nil {
		if ctx.Err() == nil {
			c.Hosts.WarnOnce("a copy of "+api.AppSubject(stored.Name)+" is not noted in its Lease, and costs a flush", err)
		}
		return c.save(ctx, stored)
	}
	c.lastCopies.mu.Lock()
	defer c.lastCopies.mu.Unlock()
	c.lastCopies.byName[stored.Name] = noted
	return nil
}
