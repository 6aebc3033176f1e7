package plan

import (
	"encoding/json"
	"path"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/steps"
)

// The steps of a protected namespace. Pods continue through all of them, and find their data after each. So one that
// fails is not rolled back: the claims keep their states, and the next attempt continues from there.
const (
	Enclose  = "enclose"   // moves the directories of joining claims into the data, and leaves links
	Bind     = "bind"      // replaces their PersistentVolumes by ones that follow the data
	HandBack = "hand-back" // moves the directories of leaving claims out of the data, and leaves links
	Unbind   = "unbind"    // gives those claims ordinary PersistentVolumes again
)

// Claim is a directory of the data that has come from elsewhere, and can be handed back.
type Claim struct {
	steps.Claim
	Volume    json.RawMessage `json:"volume"` // its PersistentVolume as it was before; only package volumes reads it
	Leaving   bool            `json:"leaving,omitempty"`
	Returned  string          `json:"returned,omitempty"` // its directory after HandBack
	FirstCopy time.Time       `json:"first_copy,omitzero"`
}

// Former is a claim that was handed back. A restore of the cluster may bring back its volume, with an outdated place.
type Former struct {
	Claim
	On Place `json:"on"`
}

// Settled reports whether the claim's volume follows the data.
func (c Claim) Settled() bool { return !c.Joining && !c.Leaving }

// Namespace returns the protected namespace; "" = the record is that of an application.
func (r *Record) Namespace() string { return api.AppNamespace(r.Name) }

// ClaimNames returns the names of its claims.
func (r *Record) ClaimNames() (names []string) {
	for _, c := range r.Claims {
		names = append(names, c.Name)
	}
	return names
}

// Unsettled reports whether a change of its claims has not been finished.
func (r *Record) Unsettled() bool {
	return r.Unprotecting || slices.ContainsFunc(r.Claims, func(c Claim) bool { return !c.Settled() })
}

// Vacant reports whether it is a protected namespace that has no claim left. Only its copies remain.
func (r *Record) Vacant() bool {
	return r.Namespace() != "" && !slices.ContainsFunc(r.Claims, func(c Claim) bool { return !c.Leaving || r.Unprotecting })
}

func (r *Record) handsBack() bool {
	return slices.ContainsFunc(r.Claims, func(c Claim) bool { return c.Leaving })
}

// namespaceSteps fits the steps of an order to the claims.
func (r *Record) namespaceSteps(steps []string) []string {
	if i := slices.Index(steps, Switch); i >= 0 && r.Unsettled() { // Its host was lost in the middle of a change.
		return slices.Insert(steps, i+1, Bind)
	}
	if r.Vacant() && slices.Contains(steps, Enclose) {
		return []string{HandBack, Unbind}
	}
	if !r.handsBack() && slices.Contains(steps, Enclose) {
		return steps[slices.Index(steps, Enclose):]
	}
	return steps
}

// advanceClaims notes what a step has done to the claims.
func (r *Record) advanceClaims(step string) {
	for i := range r.Claims {
		c := &r.Claims[i]
		if step == Switch && !c.Settled() { // What was handed back stays on the former host.
			c.Joining, c.Leaving, c.Returned = true, false, ""
		}
		if step == Bind && !c.Leaving {
			c.Joining = false
		}
	}
	switch {
	case step == Switch:
		r.Unprotecting = false
	case step == Unbind && r.Unprotecting:
		// The witnesses keep this last record, so that a restore of the cluster can be told where the data went.
		r.Removed = true
		r.Release.Number++
	case step == Unbind:
		r.Claims = slices.DeleteFunc(r.Claims, func(c Claim) bool { return c.Leaving })
	}
}

// Ended reports whether its protection has ended, so that only the witnesses keep it.
func (r *Record) Ended() bool { return r.Unprotecting && r.Removed }

// Excludes reports whether the operator leaves a claim as it is.
func (r *Record) Excludes(claim string) bool {
	return slices.ContainsFunc(r.Excluded, func(pattern string) bool { return Matches(pattern, claim) })
}

// Matches reports whether a name fits a pattern of the shell. An invalid pattern matches nothing.
func Matches(pattern, name string) bool {
	matches, _ := path.Match(pattern, name)
	return matches
}
