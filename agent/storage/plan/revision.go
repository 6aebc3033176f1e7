package plan

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/steps"
)

// Stamp numbers the changes of a record. It is stored beside the record, which an older master rewrites without the
// fields that it does not know.
type Stamp struct {
	steps.Revision
	Digest  string `json:"digest"`  // of what Serial counts
	Lineage string `json:"lineage"` // what Epoch counts
	// Work that is replayed from a backup must not outrank what came after it. So it keeps the time when it began.
	Ticket string `json:"ticket,omitempty"`
	Began  int64  `json:"began,omitempty"`
}

// Update returns the stamp of a record that may have changed. Copies do not count: the disks know of them anyway.
func (s Stamp) Update(record *Record, now time.Time) Stamp {
	var work *Work
	if record.HasDisruptiveWork() {
		work = record.Work
	}
	if work != nil && work.Ticket != s.Ticket {
		s.Ticket = work.Ticket
		s.Began = now.UnixMilli()
	}
	lineage := fmt.Sprint(record.Primary.Host, " ", record.Release.Number, " ", record.PendingRelease != nil)
	if lineage != s.Lineage && s.Lineage != "" {
		s.Epoch = max(s.Epoch+1, s.Began)
	}
	var copyPlace Place
	if record.Copy != nil {
		copyPlace = record.Copy.Place
	}
	counted := []any{lineage, record.Stopped, record.Removed, record.CopyTarget, record.CopyTargetPinned, record.CopyInterval, record.InPlace, record.Stale, copyPlace, work}
	if record.AutoFailover != nil { // Other records keep the digest that older releases give them.
		counted = append(counted, record.AutoFailover.Wait, record.AutoFailover.MaxLoss, record.NeedsLease())
	}
	text, _ := json.Marshal(counted) // They came from JSON.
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
func (s *Stamp) Outrank(r steps.Revision) { s.Epoch = max(s.Epoch, r.Epoch+1) }

// HasDisruptiveWork reports whether work is under way that changes the application's objects or pods.
func (r *Record) HasDisruptiveWork() bool { return r.Work != nil && r.Work.Verb != api.VerbAppCopy }

// Resume adjusts a record from the disks after all pods of the application were ended, so that it comes back to the
// state that the record describes. displaced is the record that a restore of the cluster had brought back. ticket is new.
func (r *Record) Resume(rules Rules, outdated *Record, ticket string) {
	from := outdated.Primary
	known := slices.ContainsFunc(r.Stale, func(s StaleData) bool { return s.Place.Host == from.Host })
	if from.Host != "" && from.Host != r.Primary.Host && !known && (r.Work == nil || r.Work.Target.Host != from.Host) {
		r.AddPlace(from)
		r.markStale(from, nil)
	}
	work := r.Work
	if work != nil && !work.Reached(Stop) && (slices.Contains(work.Steps, CopyData) || r.ClaimsChanging()) { // It has changed nothing yet, or begins again by itself.
		r.Work = nil
		work = nil
	}
	switch {
	case work != nil && work.Completed(Start):
		work.Done = slices.Index(work.Steps, Start)
	case work == nil && r.ShouldRun() && r.PendingRelease == nil:
		r.Begin(rules, api.VerbAppStart, Place{}, nil, ticket)
	}
}
