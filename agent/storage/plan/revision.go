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
func (s Stamp) Update(r *Record, now time.Time) Stamp {
	var work *Work
	if r.Disrupted() {
		work = r.Work
	}
	if work != nil && work.Ticket != s.Ticket {
		s.Ticket, s.Began = work.Ticket, now.UnixMilli()
	}
	lineage := fmt.Sprint(r.On.Host, " ", r.Release.Number, " ", r.Half != nil)
	if lineage != s.Lineage && s.Lineage != "" {
		s.Epoch = max(s.Epoch+1, s.Began)
	}
	var copyPlace Place
	if r.Copy != nil {
		copyPlace = r.Copy.Place
	}
	counted := []any{lineage, r.Stopped, r.Removed, r.Second, r.Chosen, r.Every, r.InPlace, r.Stale, copyPlace, work}
	if r.Auto != nil { // Other records keep the digest that older releases give them.
		counted = append(counted, r.Auto.Wait, r.Auto.MaxLoss, r.Leased())
	}
	text, _ := json.Marshal(counted) // They came from JSON.
	sum := sha256.Sum256(text)
	digest := hex.EncodeToString(sum[:8])
	if digest != s.Digest {
		s.Serial++
	}
	s.Digest, s.Lineage = digest, lineage
	return s
}

// Outrank makes the stamp later than a revision whose record is of no use.
func (s *Stamp) Outrank(r steps.Revision) { s.Epoch = max(s.Epoch, r.Epoch+1) }

// Disrupted reports whether work is under way that changes the application's objects or pods.
func (r *Record) Disrupted() bool { return r.Work != nil && r.Work.Verb != api.VerbAppCopy }

// Resume adjusts a record from the disks after all pods of the application were ended, so that it comes back to the
// state that the record describes. displaced is the record that a restore of the cluster had brought back. ticket is new.
func (r *Record) Resume(rules Rules, displaced *Record, ticket string) {
	from := displaced.On
	known := slices.ContainsFunc(r.Stale, func(s Stale) bool { return s.Place.Host == from.Host })
	if from.Host != "" && from.Host != r.On.Host && !known && (r.Work == nil || r.Work.To.Host != from.Host) {
		r.Remember(from)
		r.staleOn(from, nil)
	}
	w := r.Work
	if w != nil && !w.Reached(Stop) && (slices.Contains(w.Steps, CopyData) || r.Unsettled()) { // It has changed nothing yet, or begins again by itself.
		r.Work, w = nil, nil
	}
	switch {
	case w != nil && w.Completed(Start):
		w.Done = slices.Index(w.Steps, Start)
	case w == nil && r.Runs() && r.Half == nil:
		r.Begin(rules, api.VerbAppStart, Place{}, nil, ticket)
	}
}
