package lease

import (
	"maps"
	"strings"
	"time"
)

// Policy holds the settings of an Arbiter.
type Policy struct {
	MaxLag       time.Duration
	MaxFailovers int // automatic failovers per hour; after that a person must acknowledge them. See [Unlimited]
	// Fence tells that there is a fence device, which can switch a silent holder off and
	// confirm it.
	Fence bool
}

// report is a report with the time at which it arrived.
type report struct {
	CandidateReport
	at    Time
	fitAt Time // when a report last showed a host that could be chosen; 0 = none did
}

// Arbiter is the state machine of one voter. It acts only while that voter is the raft leader.
type Arbiter struct {
	node   string
	tm     Timings
	policy Policy

	fact    Fact
	leading bool
	// termSince holds the moment at which this host became leader or saw the present term
	// committed, whichever is later. S3 counts from here if the holder was not acknowledged
	// since.
	termSince Time

	// What the holder of fact.Term did since termSince. 0 = nothing yet.
	lastAck       Time   // when it was last acknowledged
	lastAckID     uint64 // the ID of that renewal
	renewingSince Time   // since when it has renewed without a gap
	restartsAt    Time   // when it last announced a restart of its agent
	duplicateAt   Time   // when another machine with its name last asked

	// lastServingAck holds the moment at which a serving holder of any term was last
	// acknowledged; 0 = not since this host leads.
	lastServingAck Time
	stalledFor     time.Duration // as that renewal told
	votersDiskless bool          // see [Confirmed]

	// What is under way. Until the outcome is known no renewal is acknowledged (S2). 0 = nothing.
	proposed   uint64 // the term that was proposed
	releasing  uint64 // the term whose release was proposed
	newMachine uint64 // the machine that was proposed for the holder
	fencing    uint64 // the ID of the last [Fence]

	recording *Confirmers // the set that was proposed; until it is committed no term is (S8)
	recordAt  Time        // when it is proposed again

	machineProposalAt Time   // the next [ProposeMachine] is due from here on
	fenceIDs          uint64 // the number of IDs that were given to [Fence]
	fenceRetryAt      Time   // after a failure: the next [Fence] is due from here on
	fencedHolder      string // the holder that a fence device has switched off, "" = none
	requested         *Failover

	// leaving tells why the holder stops at a person's order; "" = it does not. If its lease runs
	// out before its release arrives, the change is that person's all the same.
	leaving   string
	leavingAt Time // when a renewal last said so

	// How the last holder released its term.
	releaseTo        string // the successor that it wished for
	releaseWhy       string
	releaseProven    bool // that successor has all of its data
	releaseAutomatic bool // no person had asked for it

	pending   map[uint64]Renewal // those that wait for a quorum, by ID
	reports   map[string]report  // by host
	releases  map[string]release // the last of each host
	failovers map[uint64]Time    // when each automatic failover was committed, by term
	pledges   pledges
	evidence

	inSyncProposedAt   Time     // when an in-sync set was last proposed
	inSyncProposedTerm uint64   // and for which term
	inSyncBuffer       []string // reused for the next set, to save allocations
	blockedWhy         string   // the reason in the last [Blocked]
	blockedAt          Time     // and its time
}

// NewArbiter returns the machine of node.
func NewArbiter(node string, tm Timings, pol Policy) *Arbiter {
	return &Arbiter{node: node, tm: tm, policy: pol, pending: map[uint64]Renewal{}, reports: map[string]report{}, releases: map[string]release{}, failovers: map[uint64]Time{}, evidence: newEvidence()}
}

// Alive reports whether the holder was acknowledged within the last three renewals. known is
// false for an arbiter that was elected too recently to tell.
func (a *Arbiter) Alive(now Time) (alive, known bool) {
	few := 3 * a.tm.Renew()
	return a.lastAck > 0 && now < a.lastAck+few, a.leading && (a.lastAck > 0 || now >= a.termSince+few)
}

// Young reports whether this host has led for too short a time to have heard every candidate.
func (a *Arbiter) Young(now Time) bool { return a.leading && now < a.termSince+2*a.tm.Renew() }

// Settling reports whether the master or the arbiter changed a moment ago. The standbys need that time to
// follow the new master.
func (a *Arbiter) Settling(now Time) bool { return a.leading && now < a.termSince+2*a.tm.TTL }

// Withdraw cancels a [Failover] that has not led to a new term.
func (a *Arbiter) Withdraw() { a.requested = nil }

// SetPolicy replaces the policy.
func (a *Arbiter) SetPolicy(p Policy) { a.policy = p }

// Leading reports whether the machine acts.
func (a *Arbiter) Leading() bool { return a.leading }

// Step takes one event and returns the actions to carry out, in this order.
func (a *Arbiter) Step(now Time, ev Event) []Action {
	switch e := ev.(type) {
	case Fact:
		a.onFact(now, e)
	case Led:
		a.setLeading(now, true)
	case Lost:
		out := a.refuseAll("this host is no longer the arbiter")
		a.setLeading(now, false)
		return out
	case Renewal:
		if why := a.refuseReason(e); why != "" {
			return append(append(a.changeMachine(now, e), a.noteLongerTTL(now, e)...), Refuse{e.ID, why})
		}
		if e.WentDown && a.betterHeir(now) {
			return []Action{Refuse{e.ID, e.From + " went down and may have lost its last writes, which a standby has: that takes over"}}
		}
		c := a.uncleared()
		if c != (Claim{}) {
			if err := a.Clear(now, c); err != nil {
				return []Action{Refuse{e.ID, err.Error()}}
			}
		}
		a.pending[e.ID] = e
		return []Action{Confirm{e.ID, c}}
	case Confirmed:
		return a.onConfirmed(now, e)
	case ReleaseAsked:
		if !a.leading || !a.fact.names(e.From, e.Term) || e.Machine != a.fact.Machine || a.proposed != 0 || a.releasing == e.Term {
			return nil
		}
		// A message may arrive after its sender has died. The next process of that host does
		// not know of the release: it has renewed, and serves.
		if (e.Receipt == 0 || e.Receipt != a.lastAckID) && !offReceipt {
			return nil
		}
		a.releasing, a.releaseTo, a.releaseWhy, a.releaseAutomatic, a.releaseProven = e.Term, e.To, e.Why, e.Automatic, e.Proven
		a.releases[e.From] = release{now, e.Term}
		return []Action{ProposeRelease{e.Term, e.From, e.Why}}
	case Reported:
		// A host that is known may always report again, however many names were heard.
		if was, known := a.reports[e.Node]; a.leading && (known || len(a.reports) < maxHosts) {
			e.TTL = min(max(0, e.TTL), MaxTTL)
			r := report{e.CandidateReport, now, was.fitAt}
			if len(a.fact.Confirming()) > 0 && a.verdict(now, r).Reason == "" {
				r.fitAt = now
			}
			a.reports[e.Node] = r
			a.noteLeaving(now, e.CandidateReport)
		}
	case ConfirmersAsked:
		a.onConfirmersAsked(now, e)
	case Proposed:
		if e.Refused && e.Term == a.proposed {
			a.proposed = 0
		}
		if e.Refused && e.Term == a.releasing {
			a.releasing = 0
		}
	case FailedOver:
		maps.DeleteFunc(a.failovers, func(_ uint64, at Time) bool { return now-at >= time.Hour })
		a.failovers[e.Term] = e.At
	case FenceConfirmed:
		// Only the answer to the order under way counts: no renewal was acknowledged since that
		// was given. An older answer may be about a host that was off, but has booted and
		// renewed since.
		if a.fencing != 0 && e.ID == a.fencing {
			a.fencedHolder, a.fencing = a.fact.Holder, 0
		}
	case FenceFailed:
		if a.fencing != 0 && e.ID == a.fencing {
			a.fencing, a.fenceRetryAt = 0, now+a.tm.TTL
		}
	case Probed:
		if a.leading && e.Term == a.fact.Term && e.From != a.fact.Holder {
			a.noteProbe(now, e)
		}
	case Gossiped:
		a.noteGossip(e)
	case Failover:
		if a.leading {
			a.requested = &e
		}
	}
	return a.decide(now)
}

// noteLeaving notes that the holder stops, or has stopped, at a person's order. The arbiter that was told so
// may have been another one.
func (a *Arbiter) noteLeaving(now Time, r CandidateReport) {
	if r.Leaving == "" || r.Node != a.fact.Holder || r.Machine != a.fact.Machine || r.LeavingTerm != a.fact.Term {
		return
	}
	a.leaving, a.leavingAt = r.Leaving, now
	if a.fact.Released && a.releaseWhy == "" {
		a.releaseWhy = r.Leaving
	}
}

// setLeading forgets everything that only this leadership, or the one before, has seen.
func (a *Arbiter) setLeading(now Time, yes bool) {
	a.leading, a.termSince, a.lastAck, a.lastAckID, a.lastServingAck = yes, now, 0, 0, 0
	a.proposed, a.releasing, a.requested = 0, 0, nil
	a.stalledFor = 0
	a.votersDiskless = false
	a.forgetHolder()
	clear(a.pending)
	clear(a.reports)
}

// forgetHolder drops everything that concerns a previous holder, or that an earlier leadership
// has heard.
func (a *Arbiter) forgetHolder() {
	a.fencing, a.fenceRetryAt, a.fencedHolder = 0, 0, ""
	a.newMachine, a.machineProposalAt, a.duplicateAt, a.restartsAt = 0, 0, 0, 0
	a.leaving, a.releaseTo, a.releaseWhy, a.releaseAutomatic, a.releaseProven = "", "", "", false, false
	a.recording = nil
	a.evidence.clear()
}

// onFact takes a new committed state. A new holder gets the full wait of S3 from here.
func (a *Arbiter) onFact(now Time, f Fact) {
	if !f.newer(a.fact) && a.fact.Term != 0 {
		return
	}
	if f.Term != a.fact.Term {
		a.lastAck, a.lastAckID, a.requested = 0, 0, nil
		a.forgetHolder()
		if a.leading {
			a.termSince = now
		}
	}
	if f.Electorate != a.fact.Electorate {
		// This process is new, or a majority of the present voters need not overlap with one that has pledged.
		a.pledges.unknownAt = max(now, 1)
	}
	if f.Machine == a.newMachine {
		a.newMachine = 0
	}
	if f.Term >= a.proposed {
		a.proposed = 0
	}
	if a.recording != nil && (f.Confirmers.ID == a.recording.ID || f.Released) {
		a.recording = nil
	}
	a.fact = f
}

// onConfirmed acknowledges a renewal if a quorum has confirmed this arbiter, and if nothing has
// changed meanwhile that forbids it (S2). It also asks a holder in trouble to step down.
func (a *Arbiter) onConfirmed(now Time, e Confirmed) []Action {
	r, ok := a.pending[e.ID]
	if !ok {
		return nil
	}
	delete(a.pending, e.ID)
	why := a.refuseReason(r)
	if why == "" && !e.OK {
		why = "a quorum did not confirm that this host is still the arbiter"
	}
	if why == "" && a.uncleared() != (Claim{}) {
		if err := a.Clear(now, e.Cleared); err != nil {
			why = err.Error()
		}
	}
	if why != "" {
		return []Action{Refuse{e.ID, why}}
	}
	a.pledges.cleared, a.pledges.level = a.fact.claim(), e.Level
	if alive, _ := a.Alive(now); !alive {
		a.renewingSince = now
	}
	a.lastAck, a.lastAckID = now, max(a.lastAckID, e.ID)
	a.fencedHolder = "" // it was off, no host could follow, and now it is back
	a.requested = nil   // the holder is alive, which voids the request for a failover
	if r.Serving {
		a.lastServingAck = now
		a.stalledFor = max(0, r.StalledFor)
	}
	a.votersDiskless = e.VotersDiskless
	switch {
	case r.Leaving != "":
		a.leaving, a.leavingAt = r.Leaving, now
	case r.Serving && now >= a.leavingAt+a.tm.TTL/3:
		a.leaving = "" // it stays after all. A renewal from before the order arrives earlier than that.
	}
	switch {
	case r.Restarts:
		a.restartsAt = now
	case now >= a.restartsAt+a.tm.TTL/3: // as above
		a.restartsAt = 0
	}
	a.noteTrouble(now, r)
	ack := Ack{ID: e.ID}
	if why := a.stepDownReason(now); why != "" && (r.Serving || r.DiskFailed) {
		switch j := a.Judge(now); {
		case !j.Possible:
			ack.Stay = why + ", but no host can follow: " + strings.Join(j.Why, "; ")
		case now < a.staysUntil(now) && !r.DiskFailed:
			ack.Stay = why + ", but the master has just changed repeatedly; `sudo relevo acknowledge` ends the backoff"
		default:
			ack.StepDown = why
		}
	}
	out := []Action{ack}
	if a.fact.Pause == Resuming && r.Epoch == a.fact.Epoch {
		out = append(out, ProposeResumed{r.Epoch})
	}
	if r.Serving && a.fact.ServedTerm != a.fact.Term { // the gate and the last master wait for that record
		out = append(out, a.decide(now)...)
	}
	return out
}

// refuseAll rejects the renewals that wait for a quorum.
func (a *Arbiter) refuseAll(why string) []Action {
	var out []Action
	for id := range a.pending {
		out = append(out, Refuse{id, why})
	}
	return out
}

// decide carries out what [Arbiter.Judge] finds due: a new term, or an order to the fence
// device.
func (a *Arbiter) decide(now Time) []Action {
	if !a.leading || a.proposed != 0 {
		return nil
	}
	var out []Action
	if a.fact.Pause == Resuming && (a.fact.Released || a.fact.Term == 0) {
		return []Action{ProposeResumed{a.fact.Epoch}}
	}
	if a.recording != nil {
		return a.record(now)
	}
	if set, changed := a.inSync(now); changed {
		a.inSyncProposedAt, a.inSyncProposedTerm = now, a.fact.Term
		p := ProposeInSync{Term: a.fact.Term, Nodes: set, Tenure: a.tenure()}
		if a.fact.ServedTerm == a.fact.Term {
			p.Confirmers = a.fact.Confirmers
		}
		out = append(out, p)
	}
	if now < a.quietUntil() {
		a.blockedWhy = ""
		return out
	}
	j := a.Judge(now)
	if j.FenceAt > 0 && now >= j.FenceAt {
		a.fenceIDs++
		a.fencing = a.fenceIDs
		return append(out, Fence{a.fencing, a.fact.Term, a.fact.Holder})
	}
	if !j.Due {
		return append(out, a.tellBlocked(now, j)...)
	}
	a.blockedWhy = ""
	a.proposed = a.fact.Term + 1
	return append(out, Propose{a.proposed, j.To, a.reports[j.To].Machine, a.reports[j.To].TTL, j.Automatic, j.Fenced, j.Reason, j.By, append(j.Evidence, j.Notes...)})
}

// tellBlocked tells why no host is promoted although the term is over: at once, and again after
// a while if the reason has changed.
func (a *Arbiter) tellBlocked(now Time, j Judgement) []Action {
	why := strings.Join(j.Why, "; ")
	if !j.Over {
		a.blockedWhy = ""
		return nil
	}
	if why == a.blockedWhy || a.blockedWhy != "" && now < a.blockedAt+a.tm.Blackout()/2 {
		return nil
	}
	a.blockedWhy, a.blockedAt = why, now
	return []Action{Blocked{a.fact.Term, why}}
}

// Wake returns when the machine next has something to decide without an event.
func (a *Arbiter) Wake(now Time) Time {
	if !a.leading || a.proposed != 0 {
		return Forever
	}
	if a.recording != nil {
		return a.recordAt
	}
	if until := a.quietUntil(); now < until && !a.policy.Fence {
		return until
	}
	j := a.Judge(now)
	if j.FenceAt > now {
		return j.FenceAt
	}
	if j.WaitUntil > now {
		return j.WaitUntil
	}
	return now + a.tm.Renew() // waiting for a standby to become ready
}
