package plan

import (
	"encoding/json"
	"path"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/steps"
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

func (r *Record) HasLeavingClaims() bool {
	return slices.ContainsFunc(r.Claims, func(c Claim) bool { return c.Leaving })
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
