package lease

import "time"

// Reason is a code for why a host is not promoted. It travels between hosts beside the sentence for operators, so its
// values never change. An unknown value is from a newer release.
type Reason string

// The reasons that a candidate reports of itself.
const (
	ReasonOther           Reason = "other"
	ReasonUnhealthy       Reason = "unhealthy"
	ReasonDiskFailed      Reason = "disk-failed"
	ReasonUnreachable     Reason = "unreachable"
	ReasonObstacle        Reason = "obstacle"
	ReasonAwaitsLease     Reason = "awaits-lease"
	ReasonChanging        Reason = "changing"
	ReasonStillRunning    Reason = "still-running"
	ReasonPromotionFailed Reason = "promotion-failed"
	ReasonIncomplete      Reason = "replica-incomplete"
	ReasonOldTerm         Reason = "replica-old-term"
	ReasonOutdated        Reason = "data-outdated"
	ReasonUnwritten       Reason = "replica-unwritten"
	ReasonStalled         Reason = "replica-stalled"
	ReasonIdentityOutside Reason = "identity-outside"
	ReasonIdentityLink    Reason = "identity-link"
	ReasonIdentityMissing Reason = "identity-missing"
)

// The reasons that the arbiter has against a candidate.
const (
	ReasonAwaitsNewer  Reason = "awaits-newer" // a host with newer data may yet come back
	ReasonJustReleased Reason = "just-released"
	ReasonNever        Reason = "never"
	ReasonLag          Reason = "lag"
	ReasonOutOfSync    Reason = "out-of-sync"
	ReasonJustReady    Reason = "just-ready"
	ReasonMayLack      Reason = "may-lack-writes"
	ReasonAwaitsStorer Reason = "awaits-storer" // the holder lost power, and only hosts that are off have its last writes
)

// The reasons against any failover.
const (
	ReasonNobodyReady  Reason = "nobody-ready"
	ReasonMaxFailovers Reason = "max-failovers"
	ReasonFewVoters    Reason = "few-voters"
)

// The reasons that only show when the views of several hosts are compared.
const (
	ReasonNoCandidate Reason = "no-candidate"
	ReasonUnheard     Reason = "unheard"
	ReasonStale       Reason = "replica-stale"
	ReasonLastVoters  Reason = "last-voters"
)

// Verdict is the arbiter's opinion of one candidate.
type Verdict struct {
	Node     string `json:"node"`
	Revision uint64 `json:"revision"`
	Reason   Reason `json:"reason,omitempty"` // "" = it may be promoted
	Why      string `json:"why,omitempty"`
	Reported bool   `json:"reported,omitempty"` // the reason is the candidate's own
	Awaits   string `json:"awaits,omitempty"`   // the hosts of [ReasonAwaitsStorer]
	// Countdown is how long the arbiter still waits for the last master before it promotes this candidate; 0 = it does not.
	Countdown time.Duration `json:"countdown,omitempty"`
}

// Text describes the verdict, without the name of the candidate.
func (v Verdict) Text() string {
	switch {
	case v.Reason == "":
		return "ready"
	case v.Reported:
		return "not ready: " + v.Why
	}
	return v.Why
}

// Blocker is one reason why no host is promoted.
type Blocker struct {
	Reason Reason `json:"reason"`
	Node   string `json:"node,omitempty"` // "" = it concerns the cluster
	Why    string `json:"why"`
}

// Blockers lists all reasons why no host is promoted.
type Blockers []Blocker

// Has reports whether any blocker has the given reason.
func (blockers Blockers) Has(reason Reason) bool {
	for _, b := range blockers {
		if b.Reason == reason {
			return true
		}
	}
	return false
}

// Lines returns the sentence of each blocker, preceded by the name of the host that it concerns.
func (blockers Blockers) Lines() (lines []string) {
	for _, b := range blockers {
		lines = append(lines, b.line())
	}
	return lines
}

func (b Blocker) line() string {
	if b.Node == "" {
		return b.Why
	}
	return b.Node + ": " + b.Why
}

// block adds a reason why no host is promoted. node is "" if the reason concerns the whole cluster.
func (j *Judgement) block(reason Reason, node, why string) {
	b := Blocker{reason, node, why}
	j.Blockers = append(j.Blockers, b)
	j.Why = append(j.Why, b.line())
}
