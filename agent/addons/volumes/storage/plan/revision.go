package plan

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// Stamp numbers the changes of a record. It is stored beside the record, since a master of another release rewrites
// the record without the fields that it does not know.
type Stamp struct {
	steps.Revision
	Digest  string `json:"digest"`  // of what Serial counts
	Lineage string `json:"lineage"` // what Epoch counts
	// Work that is replayed from a backup must not outrank what came after it. So it keeps the time when it began.
	Ticket string `json:"ticket,omitempty"`
	Began  int64  `json:"began,omitempty"`
}

// Update returns the stamp (the version) for a record that may have changed. Hosts save the record on their disks, and
// after a restore of the cluster the highest version wins. Epoch, the major number, grows when the primary or the
// release changes. Serial, the minor number, grows when the hash of digestFields changes. A routine copy to the same
// place changes neither, so the hosts need not save the record again.
func (s Stamp) Update(record *Record, now time.Time) Stamp {
	var work *Work // Work that only copies is left out of the version.
	if record.HasDisruptiveWork() {
		work = record.Work
	}
	if work != nil && work.Ticket != s.Ticket { // Another ticket (ID) means that a new operation has begun.
		s.Ticket = work.Ticket
		s.Began = now.UnixMilli()
	}
	// lineage holds the values whose change raises Epoch. s.Lineage is its previous value, or "" in a new stamp.
	lineage := fmt.Sprint(record.Primary.Host, " ", record.Release.Number, " ", record.PendingRelease != nil)
	if lineage != s.Lineage && s.Lineage != "" {
		// Epoch jumps to the operation's start time. A restored backup may contain an unfinished operation, which then
		// runs again. With the current time, that old operation would outrank those made after the backup.
		s.Epoch = max(s.Epoch+1, s.Began)
	}
	var copyPlace Place
	if record.Copy != nil {
		copyPlace = record.Copy.Place
	}
	digestFields := []any{
		lineage, record.Stopped, record.Removed, record.CopyTarget, record.CopyTargetPinned,
		record.CopyInterval, record.InPlace, record.Stale, copyPlace, work,
	}
	if record.AutoFailover != nil { // Other records keep the digest that older releases have stored.
		digestFields = append(digestFields, record.AutoFailover.Wait, record.AutoFailover.MaxLoss, record.NeedsLease())
	}
	if record.ReturnTo.Host != "" { // A restore of the cluster must not bring it back after the pods have run.
		digestFields = append(digestFields, record.ReturnTo)
	}
	if record.ShortInterval != 0 || record.NeedsHostFence() { // Each can change by itself, and must outlast a restore of the cluster.
		digestFields = append(digestFields, record.ShortInterval, record.NeedsHostFence())
	}
	for _, former := range record.FormerClaims { // The same goes for the owner's decision on earlier data.
		if former.Fate != "" {
			digestFields = append(digestFields, former.Name, former.Fate)
		}
	}
	text, _ := json.Marshal(digestFields) // What came from JSON cannot fail to encode.
	sum := sha256.Sum256(text)
	digest := hex.EncodeToString(sum[:8])
	if digest != s.Digest {
		s.Serial++
	}
	s.Digest = digest
	s.Lineage = lineage
	return s
}

// Outrank makes the stamp later than a revision, so that hosts which have that revision accept the record.
// The stamp is the record's version, and Epoch its major number, which is compared first.
func (s *Stamp) Outrank(r steps.Revision) { s.Epoch = max(s.Epoch, r.Epoch+1) }

// HasDisruptiveWork reports whether work is under way that changes the application's objects or pods.
func (r *Record) HasDisruptiveWork() bool { return r.Work != nil && r.Work.Verb != api.VerbAppCopy }

// Resume prepares r, a record from the hosts' disks, to replace the outdated record that a restore of the cluster has
// brought back. The caller has ended all pods, so Resume rewinds the work to its step Start, or begins a start. ticket
// is a fresh ID for new work.
func (r *Record) Resume(rules Rules, outdated *Record, ticket string) {
	r.ReturnTo = Place{} // The pods that would tell whether the data was used are gone.
	// If the workload has moved since the backup, any data left on the backup's primary has to be set aside.
	old := outdated.Primary
	alreadyStale := slices.ContainsFunc(r.Stale, func(s StaleData) bool { return s.Place.Host == old.Host })
	inUse := old.Host == r.Primary.Host || (r.Work != nil && r.Work.Target.Host == old.Host)
	if old.Host != "" && !inUse && !alreadyStale {
		r.AddPlace(old)
		r.markForSetAside(old)
	}
	// Drop an operation that copies data or changes claims, if it has not begun to stop the pods. The claims stay
	// marked as joining or leaving, so their change begins again by itself.
	if r.Work != nil && !r.Work.Reached(Stop) && (slices.Contains(r.Work.Steps, CopyData) || r.ClaimsChanging()) {
		r.Work = nil
	}
	switch {
	case r.Work != nil && r.Work.Completed(Start): // The pods that it had started are gone, so it repeats that step.
		r.Work.Done = slices.Index(r.Work.Steps, Start)
	case r.Work == nil && r.ShouldRun() && r.PendingRelease == nil: // After an unfinished update the owner decides.
		r.Begin(rules, api.VerbAppStart, Place{}, nil, ticket) // A start has no target and no new release.
	}
}
