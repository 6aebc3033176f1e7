package lease

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the rules R1 to R5, for a host that can call but cannot be called, as behind a firewall that drops new
// connections, or with a route that sends its answers into a tunnel. They only choose among hosts and prolong waits, so
// the rules of safety do not depend on them. H is the holder, and A is the arbiter.
//
//	R1  Each voter and candidate asks the others to connect to it. It is unreachable if most of those that answer cannot.
//	R2  An unreachable standby is not ready.
//	R3  An unreachable A hands its role over once another host has lost its last connection to it, if the voters
//	    that take connections are a majority. Until then it stays, because the next arbiter could not ask for its vote.
//	    It also stays while the fence device switches H off, since that majority may include H.
//	R4  While a silent H takes connections and nobody has connected to A, the silence may be A's fault. Then A waits
//	    longer, so that R1 and R3 can act.
//	R5  An unreachable H whose API no other host reaches is replaced. It gives nobody a replica, so its successor needs
//	    only what clients could write until they lost the API, within max_lag. That may be H's predecessor with its own datastore.

// Witness is a voter or candidate that has tried to call this host back.
type Witness struct {
	Node    string
	Reached bool // its call has arrived
	CanLead bool // it votes, and this host can connect to it
}

// IsUnreachable reports whether most of the witnesses have failed to open a new connection to this host (R1).
func IsUnreachable(witnesses []Witness) bool {
	failed := 0
	for _, w := range witnesses {
		if !w.Reached {
			failed++
		}
	}
	return 2*failed > len(witnesses)
}

// AsUnreachable returns r changed to "not ready", for a candidate that the other hosts cannot connect to (R2). The last
// holder stays ready, since it may have the only good data. A failed disk remains the reported reason.
func (r CandidateReport) AsUnreachable(holder string) CandidateReport {
	if r.Node != holder && r.Reason != ReasonDiskFailed && !offUnreachableStandby { // off… is a test control
		r.Ready = false
		r.OwnTerm = 0
		r.Reason = ReasonUnreachable
		r.Why = "the other hosts cannot connect to it"
	}
	return r
}

// NextArbiters returns the voters to which an arbiter that takes no new connections should hand its role, the holder
// last (R3). The witnesses have tried their existing connections to it. It returns nil if the arbiter should stay: all
// of those connections still work, or the voters that could follow are no majority.
func NextArbiters(witnesses []Witness, voters int, holder string) []string {
	var successors, holders []string
	lostConnection := false
	for _, w := range witnesses {
		lostConnection = lostConnection || !w.Reached
		switch {
		case !w.CanLead:
		case w.Node == holder:
			holders = append(holders, w.Node)
		default:
			successors = append(successors, w.Node)
		}
	}
	successors = append(successors, holders...)
	if !lostConnection || 2*len(successors) <= voters || offUnreachableArbiter { // off… is a test control
		return nil
	}
	return successors
}

// Suspected reports to an Arbiter whether it may be to blame for the silence of the holder of Term (R4).
type Suspected struct {
	Term uint64
	Yes  bool
}

func (Suspected) event() {}

// HolderIsSilent reports whether another host holds the term, has missed two renewals, and is still waited for. The caller then
// finds out whether the fault is the holder's or this host's, and answers with [Suspected].
func (a *Arbiter) HolderIsSilent(now Time) bool {
	heldElsewhere := a.fact.Holder != a.node && a.holdsOpenTerm(a.fact.Holder, a.fact.Term)
	missedTwoRenewals := now >= a.lastHeardAt()+2*a.timings.RenewInterval()
	return heldElsewhere && missedTwoRenewals && now < a.leaseEnd() && !offSuspicion // off… is a test control
}

// onSuspected records whether this arbiter may be to blame for the holder's silence.
func (a *Arbiter) onSuspected(now Time, e Suspected) {
	if e.Term != a.fact.Term {
		return
	}
	a.suspectedAt = 0
	if e.Yes {
		a.suspectedAt = now
	}
}

// suspectsItself reports whether the holder's current silence may be this arbiter's fault (R4).
func (a *Arbiter) suspectsItself() bool { return a.suspectedAt > a.lastHeardAt() }

// suspicionWait returns how much longer an arbiter that suspects itself waits for the holder. The time covers a call
// over a dead connection, the witnesses' callbacks, and the hand-over of the arbiter's role.
func (t Timings) suspicionWait() time.Duration { return 2 * t.Patience() }

// lockoutGrace returns for how long clients may be locked out of an unreachable holder before it is asked to step down.
// The grace of its API may be longer, but that is meant for a control plane that restarts.
func (t Timings) lockoutGrace() time.Duration { return 5 * t.Patience() }

// maxLockout is the time after which an unreachable holder is no longer replaced by a host that lacks its writes (R5).
// The longer it has run, the more it may have served clients that no witness knows of.
const maxLockout = time.Hour

// Sightings is a witness's history of reaching the API. It tells how much clients can have written to an unreachable
// holder (R5).
type Sightings struct {
	MissedFor   time.Duration `json:"missed_for,omitempty"`  // the time since it last reached the API of any term; 0 = it never did
	ReachedFor  time.Duration `json:"reached_for,omitempty"` // the total time for which it has reached the API of this term
	Watched     bool          `json:"watched,omitempty"`     // it reached the API of an earlier term, so ReachedFor is complete
	Unreachable bool          `json:"unreachable,omitempty"` // the holder has told it that the holder is unreachable (R1)
}

// clientLockout describes how long the other hosts have been unable to reach the API of an unreachable holder.
type clientLockout struct {
	witnesses  []string      // the hosts that do not reach its API
	since      Time          // all of them have failed since then
	reachedAt  Time          // when a host last reached an API
	reachedFor time.Duration // for how long the API of this term was reached; Forever = not known
}

// clientsLockedOut reports whether clients cannot use the holder (R5): it takes no new connections, at least two hosts
// fail to reach its API and none succeeds, and some host has still reached a master's API within maxLockout. lockout
// sums up the probes of those hosts.
func (a *Arbiter) clientsLockedOut(now Time) (lockout clientLockout, lockedOut bool) {
	lockout.reachedAt = now - maxLockout
	unreachable := false
	watched := false
	for from, p := range a.probes {
		lockout.reachedAt = max(lockout.reachedAt, p.reachedAt(now))
		lockout.reachedFor = max(lockout.reachedFor, p.ReachedFor)
		if now-p.at > 3*a.timings.ProbeInterval() {
			continue
		}
		if p.ok {
			return lockout, false
		}
		lockout.witnesses = append(lockout.witnesses, from)
		lockout.since = max(lockout.since, p.since)
		unreachable = unreachable || p.Unreachable
		watched = watched || p.Watched
	}
	if !watched { // no host has probed since before this term, so none knows for how long its API was reached
		lockout.reachedFor = Forever
	}
	recent := lockout.reachedAt > now-maxLockout
	return lockout, unreachable && recent && len(lockout.witnesses) >= 2 && !offReplaceUnreachable // off… is a test control
}

// reachedAt returns the last moment at which the probing host may have reached the API of any master. For a host that
// never did, it returns a moment that is too long ago to count.
func (p probe) reachedAt(now Time) Time {
	switch {
	case !p.everReached:
		return now - maxLockout
	case p.ok:
		return p.at
	case p.MissedFor > 0:
		return p.at - p.MissedFor
	}
	return p.since
}

// lockoutReason returns why a holder whose API works locally should give the term back, because the other hosts have
// been unable to connect to it for too long (R5). It returns "" if the holder need not.
func (a *Arbiter) lockoutReason(now Time) string {
	lockout, lockedOut := a.clientsLockedOut(now)
	grace := min(a.grace, a.timings.lockoutGrace())
	if !lockedOut || a.trouble != "" || now < max(lockout.since, a.renewingSince, a.manualStartAt)+grace {
		return ""
	}
	slices.Sort(lockout.witnesses)
	return fmt.Sprintf("the other hosts cannot connect to it, and its API was not reached through the network for %v from %s",
		grace, strings.Join(lockout.witnesses, ", "))
}

// mayReplaceUnreachableHolder reports whether a candidate may follow an unreachable holder, although it gets no replica
// from it (R5). It needs only what clients could write before they lost the API, within max_lag. The previous master
// qualifies with its own datastore if the holder's API was reached for at most max_lag.
func (a *Arbiter) mayReplaceUnreachableHolder(now Time, r report) bool {
	lockout, lockedOut := a.clientsLockedOut(now)
	if !lockedOut {
		return false
	}
	if r.OwnTerm != 0 { // it would serve the datastore that it wrote as the master of that term
		isPreviousMaster := r.OwnTerm+1 == a.fact.Term
		return isPreviousMaster && (lockout.reachedFor <= a.policy.MaxLag || offClientWritesCheck) // off… is a test control
	}
	lacksOnlyWrites := r.Ready || r.Reason == ReasonStalled || r.Reason == ReasonOldTerm
	replicaCompleteAt := r.at - r.FreshAge
	lag := lockout.reachedAt - replicaCompleteAt
	lagKnown := r.FreshAge >= 0
	return lacksOnlyWrites && lagKnown && (lag <= a.policy.MaxLag || offClientWritesCheck) // off… is a test control
}

// takeoverRevision returns the revision with which a candidate would take over: that of its own datastore if it would
// serve that again, else that of its replica.
func (r report) takeoverRevision() uint64 {
	if r.OwnTerm != 0 {
		return r.OwnRevision
	}
	return r.Revision
}
