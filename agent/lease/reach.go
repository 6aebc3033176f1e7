package lease

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the rules R1 to R5, for a host that can call but cannot be called, as behind a firewall that drops new
// connections, or with a route that sends its answers into a tunnel. They only choose among hosts and prolong waits, so
// the rules of safety do not depend on them.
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

// IsUnreachable decides by the witnesses that have tried a new connection (R1).
func IsUnreachable(witnesses []Witness) bool {
	failed := 0
	for _, w := range witnesses {
		if !w.Reached {
			failed++
		}
	}
	return 2*failed > len(witnesses)
}

// AsUnreachable returns the report of a candidate that is unreachable (R2). The last holder stays ready, since it may
// have the only good data.
func (r CandidateReport) AsUnreachable(holder string) CandidateReport {
	if r.Node != holder && r.Reason != ReasonDiskFailed && !offUnreachableStandby {
		r.Ready = false
		r.OwnTerm = 0
		r.Reason = ReasonUnreachable
		r.Why = "the other hosts cannot connect to it"
	}
	return r
}

// NextArbiters returns the voters to which an unreachable arbiter hands its role, the best first, or none if it stays (R3).
// The witnesses have tried the connections that they keep.
func NextArbiters(witnesses []Witness, voters int, holder string) []string {
	var next, last []string
	lockedOut := false
	for _, w := range witnesses {
		lockedOut = lockedOut || !w.Reached
		switch {
		case !w.CanLead:
		case w.Node == holder:
			last = append(last, w.Node)
		default:
			next = append(next, w.Node)
		}
	}
	next = append(next, last...)
	if !lockedOut || 2*len(next) <= voters || offUnreachableArbiter {
		return nil
	}
	return next
}

// Suspected reports to an Arbiter whether it may be to blame for the silence of the holder of Term (R4).
type Suspected struct {
	Term uint64
	Yes  bool
}

func (Suspected) event() {}

// Misses reports whether another host holds the term, has missed two renewals, and is still waited for. The caller then
// finds out whose fault that is, and answers with [Suspected].
func (a *Arbiter) Misses(now Time) bool {
	elsewhere := a.fact.Holder != a.node && a.holdsOpenTerm(a.fact.Holder, a.fact.Term)
	return elsewhere && now >= a.heardAt()+2*a.tm.Renew() && now < a.leaseEnd() && !offSuspicion
}

func (a *Arbiter) onSuspected(now Time, e Suspected) {
	if e.Term != a.fact.Term {
		return
	}
	a.suspectedAt = 0
	if e.Yes {
		a.suspectedAt = now
	}
}

// suspectsItself reports whether R4 applies to the present silence.
func (a *Arbiter) suspectsItself() bool { return a.suspectedAt > a.heardAt() }

// suspicion returns how much longer A waits then. It covers a call over a dead connection, the callbacks and the hand-over.
func (t Timings) suspicion() time.Duration { return 2 * t.Patience() }

// lockOut returns for how long an unreachable H may be without clients. The grace of its API may be longer, but that is
// meant for a control plane that restarts.
func (t Timings) lockOut() time.Duration { return 5 * t.Patience() }

// maxLockOut ends R5. The longer H has run, the more it may have served clients that no witness knows of.
const maxLockOut = time.Hour

// Sightings tells how a host has seen the API so far, for R5.
type Sightings struct {
	MissedFor   time.Duration `json:"missed_for,omitempty"`  // since it last reached the API of any term; 0 = it never did
	ReachedFor  time.Duration `json:"reached_for,omitempty"` // the API of this term, in all
	Watched     bool          `json:"watched,omitempty"`     // it reached that of an earlier term, so ReachedFor is complete
	Unreachable bool          `json:"unreachable,omitempty"` // as the holder has told it (R1)
}

// lockedOut describes the clients of an unreachable holder.
type lockedOut struct {
	witnesses  []string      // that do not reach its API
	since      Time          // they all have said so since then
	reachedAt  Time          // when a host last reached an API
	reachedFor time.Duration // the API of this term; Forever = not known
}

// clientsLockedOut reports whether the holder is unreachable, and two hosts find that nobody reaches its API (R5).
func (a *Arbiter) clientsLockedOut(now Time) (out lockedOut, yes bool) {
	out.reachedAt = now - maxLockOut
	unreachable := false
	watched := false
	for from, p := range a.probes {
		out.reachedAt = max(out.reachedAt, p.reachedAt(now))
		out.reachedFor = max(out.reachedFor, p.ReachedFor)
		if now-p.at > 3*a.tm.Probe() {
			continue
		}
		if p.ok {
			return out, false
		}
		out.witnesses = append(out.witnesses, from)
		out.since = max(out.since, p.since)
		unreachable = unreachable || p.Unreachable
		watched = watched || p.Watched
	}
	if !watched {
		out.reachedFor = Forever
	}
	recent := out.reachedAt > now-maxLockOut
	return out, unreachable && recent && len(out.witnesses) >= 2 && !offWayBack
}

// reachedAt returns the last moment at which the host may have reached an API.
func (p probe) reachedAt(now Time) Time {
	switch {
	case !p.ever:
		return now - maxLockOut
	case p.ok:
		return p.at
	case p.MissedFor > 0:
		return p.at - p.MissedFor
	}
	return p.since
}

// lockOutReason returns why an unreachable holder that finds its API working should give the term back; "" = it need not.
func (a *Arbiter) lockOutReason(now Time) string {
	out, yes := a.clientsLockedOut(now)
	wait := min(a.grace, a.tm.lockOut())
	if !yes || a.trouble != "" || now < max(out.since, a.renewingSince, a.mendedAt)+wait {
		return ""
	}
	slices.Sort(out.witnesses)
	return fmt.Sprintf("the other hosts cannot connect to it, and its API was not reached through the network for %v from %s",
		wait, strings.Join(out.witnesses, ", "))
}

// hasWhatClientsSaw reports whether a candidate that gets no replica from an unreachable holder may follow it (R5).
func (a *Arbiter) hasWhatClientsSaw(now Time, r report) bool {
	out, yes := a.clientsLockedOut(now)
	if !yes {
		return false
	}
	if r.OwnTerm != 0 {
		return r.OwnTerm+1 == a.fact.Term && (out.reachedFor <= a.policy.MaxLag || offClientWrites)
	}
	lacksOnlyWrites := r.Ready || r.Reason == ReasonStalled || r.Reason == ReasonOldTerm
	lag := out.reachedAt - (r.at - r.FreshAge)
	return lacksOnlyWrites && r.FreshAge >= 0 && (lag <= a.policy.MaxLag || offClientWrites)
}

// servedRevision returns the revision with which a candidate would take over.
func (r report) servedRevision() uint64 {
	if r.OwnTerm != 0 {
		return r.OwnRevision
	}
	return r.Revision
}
