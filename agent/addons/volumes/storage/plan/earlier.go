package plan

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// A claim that is deleted leaves its data in a Released volume. A new claim of the same name starts empty, and its
// service then runs without its earlier data, until the owner brings that back or accepts the new start.

// EarlierCopy is the value of --copy that brings the earlier data back.
const EarlierCopy = "earlier"

// The steps that a restore has if it brings earlier data back. No pod runs meanwhile.
const (
	RecallData = "recall" // puts the data of deleted claims in the place of what their successors have
	Rebind     = "rebind" // replaces the PersistentVolumes of the successors that had not joined
)

// Fate tells what has become of a former claim whose data the owner has not decided on. It is "" for all others.
type Fate string

// The fates.
const (
	Deleted  Fate = "deleted"
	Replaced Fate = "replaced" // by a new claim of the same name
)

// Recall is the part of a work that gives a claim its earlier data.
type Recall struct {
	Claim string `json:"claim"`
	From  string `json:"from,omitempty"` // the directory on the primary; "" = the restored copy has the data
	// Joins is the new claim if the record lacks it. Its present directory stays where it is.
	Joins *Claim `json:"joins,omitempty"`
}

// EarlierData returns, for each claim that runs without its earlier data, the former claim that has it. After several
// replacements that is the first, since the others have started empty themselves.
func (r *Record) EarlierData() (all []FormerClaim) {
	for _, former := range r.FormerClaims {
		if former.Fate == Replaced && !slices.ContainsFunc(all, func(f FormerClaim) bool { return f.Name == former.Name }) {
			all = append(all, former)
		}
	}
	return all
}

// EarlierClaims returns the names in [Record.EarlierData].
func (r *Record) EarlierClaims() (names []string) {
	for _, former := range r.EarlierData() {
		names = append(names, former.Name)
	}
	return names
}

// EarlierUntil returns the time until which a copy has all of [Record.EarlierData], or the zero time if there is none.
func (r *Record) EarlierUntil() time.Time {
	if all := r.EarlierData(); len(all) > 0 {
		return all[0].At
	}
	return time.Time{}
}

// DeletedSince reports whether a claim was deleted after a time, and the owner has not decided on its data.
func (r *Record) DeletedSince(at time.Time) bool {
	return slices.ContainsFunc(r.FormerClaims, func(f FormerClaim) bool { return f.Fate != "" && f.At.After(at) })
}

// ShrankWithout reports whether the deletion of a claim accounts for the record's [Shrunk].
func (r *Record) ShrankWithout(claim string) bool {
	return r.Shrunk != nil && slices.ContainsFunc(r.FormerClaims, func(f FormerClaim) bool {
		return f.Name == claim && f.Fate != "" && !f.At.After(r.Shrunk.At)
	})
}

// SettleEarlier ends the warning that a claim runs without its earlier data.
func (r *Record) SettleEarlier(claim string) {
	if r.ShrankWithout(claim) {
		r.Shrunk = nil
	}
	for i := range r.FormerClaims {
		if r.FormerClaims[i].Name == claim {
			r.FormerClaims[i].Fate = ""
		}
	}
}

// IsInCopy reports whether a copy that was made at some time has the data of the former claim.
func (f FormerClaim) IsInCopy(at time.Time) bool {
	return !f.FirstCopy.IsZero() && !at.Before(f.FirstCopy) && !at.After(f.At)
}

// EarlierAdvice names the two commands that end the warning about [Record.EarlierData].
func (r *Record) EarlierAdvice() string {
	return api.AppCommand("restore", r.Name, "--copy", EarlierCopy) + " brings it back, and sets aside what was written since; " +
		"`sudo relevo workloads accept-loss " + api.AppPath(r.Name) + "` accepts the new start"
}
