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
	// AcceptLostWrites lets a host take over that may lack lasting writes (L4, L5).
	AcceptLostWrites bool
}

// report is a report with the time at which it arrived.
type report struct {
	CandidateReport
	at    Time
	fitAt Time // when a report last showed a host that could be chosen; 0 = none did
}

// pendingRelease is how the last holder released its term. It counts until the next term begins.
type pendingRelease struct {
	to        string // the successor that it wished for
	toMachine uint64 // the machine that last reported under that name; 0 = none had
	why       string
	proven    bool // that successor has all of its data
	automatic bool // no person had asked for it
}

// provesComplete reports whether r is from the successor that was found to have all of the holder's data.
func (p pendingRelease) provesComplete(r report) bool {
	return p.proven && r.Node == p.to && (p.toMachine == 0 || r.Machine == p.toMachine)
}

// fenceState is how far the fence device is with the present holder.
type fenceState struct {
	pendingID   uint64 // of the [Fence] that has no answer yet; 0 = none
	retryAt     Time   // after a failure: the next [Fence] is due from here on
	switchedOff string // the holder, once the device has confirmed it
	// needless means that the holder has booted, and was refused its lease. It runs no control plane, and the next
	// term may need its vote.
	needless bool
}

// awaits reports whether an answer belongs to the order under way.
func (f fenceState) awaits(id uint64) bool { return f.pendingID != 0 && id == f.pendingID }

// machineChange concerns other machines with the name of the holder.
type machineChange struct {
	proposed    uint64 // the machine that is to replace the holder's; 0 = none
	proposeAt   Time   // the next [ProposeMachine] is due from here on
	duplicateAt Time   // when another machine last asked for a lease that was held; 0 = never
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

	// lastServingAck holds the moment at which a serving holder of any term was last
	// acknowledged; 0 = not since this host leads.
	lastServingAck Time
	stalledFor     time.Duration // as that renewal told
	synchronous    bool          // likewise
	votersDiskless bool          // see [Confirmed]

	// What is under way. Until the outcome is known no renewal is acknowledged (S2). 0 = nothing.
	proposed  uint64 // the term that was proposed
	releasing uint64 // the term whose release was proposed
	machine   machineChange
	fence     fenceState

	recording *Confirmers // the set that was proposed; until it is committed no term is (S8)
	recordAt  Time        // when it is proposed again

	fenceIDs        uint64 // the number of IDs that were given to [Fence]
	answeredFenceID uint64 // the highest of them that has an answer
	requested       *Failover

	// leaving tells why the holder stops at a person's order; "" = it does not. If its lease runs
	// out before its release arrives, the change is that person's all the same.
	leaving   string
	leavingAt Time // when a renewal last said so

	release pendingRelease

	pending   map[uint64]Renewal     // those that wait for a quorum, by ID
	reports   map[string]report      // by host
	releases  map[string]pastRelease // the last of each host
	failovers map[uint64]Time        // when each automatic failover was committed, by term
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
	return &Arbiter{
		node:      node,
		tm:        tm,
		policy:    pol,
		pending:   map[uint64]Renewal{},
		reports:   map[string]report{},
		releases:  map[string]pastRelease{},
		failovers: map[uint64]Time{},
		evidence:  newEvidence(),
	}
}

// Alive reports whether the holder was acknowledged within the last three renewals. known is
// false for an arbiter that was elected too recently to tell.
func (a *Arbiter) Alive(now Time) (alive, known bool) {
	few := 3 * a.tm.Renew()
	alive = a.lastAck > 0 && now < a.lastAck+few
	known = a.leading && (a.lastAck > 0 || now >= a.termSince+few)
	return alive, known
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

// Policy returns the policy.
func (a *Arbiter) Policy() Policy { return a.policy }

// Fencing reports whether the fence device was asked to switch a host off, and has not answered. The term may
// have changed since.
func (a *Arbiter) Fencing() bool { return a.answeredFenceID < a.fenceIDs }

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
		return a.onRenewal(now, e)
	case Confirmed:
		return a.onConfirmed(now, e)
	case ReleaseAsked:
		return a.onReleaseAsked(now, e)
	case Reported:
		a.onReported(now, e.CandidateReport)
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
		a.answeredFenceID = max(a.answeredFenceID, e.ID)
		// Only the answer to the order under way counts: no renewal was acknowledged since that
		// was given. An older answer may be about a host that was off, but has booted and
		// renewed since.
		if a.fence.awaits(e.ID) {
			a.fence.switchedOff = a.fact.Holder
			a.fence.pendingID = 0
		}
	case FenceFailed:
		a.answeredFenceID = max(a.answeredFenceID, e.ID)
		if a.fence.awaits(e.ID) {
			a.fence.pendingID = 0
			a.fence.retryAt = now + a.tm.TTL
		}
	case Probed:
		if a.leading && e.Term == a.fact.Term && e.From != a.fact.Holder {
			a.noteProbe(now, e)
		}
	case Suspected:
		a.onSuspected(now, e)
	case Gossiped:
		a.noteGossip(e)
	case Failover:
		if a.leading {
			a.requested = &e
		}
	}
	return a.decide(now)
}

// holdsOpenTerm reports whether this host is the arbiter, node holds term, and no end of that term has been proposed.
func (a *Arbiter) holdsOpenTerm(node string, term uint64) bool {
	return a.leading && a.fact.names(node, term) && a.proposed == 0 && a.releasing != term
}

func (a *Arbiter) onReleaseAsked(now Time, e ReleaseAsked) []Action {
	if !a.holdsOpenTerm(e.From, e.Term) || e.Machine != a.fact.Machine {
		return nil
	}
	// A message may arrive after its sender has died. The next process of that host does
	// not know of the release: it has renewed, and serves.
	outdated := e.Receipt == 0 || e.Receipt != a.lastAckID
	if outdated && !offReceipt {
		return nil
	}
	a.releasing = e.Term
	a.release = pendingRelease{
		to:        e.To,
		toMachine: a.reports[e.To].Machine,
		why:       e.Why,
		proven:    e.Proven,
		automatic: e.Automatic,
	}
	a.releases[e.From] = pastRelease{now, e.Term}
	return []Action{ProposeRelease{e.Term, e.From, e.Why}}
}

func (a *Arbiter) onReported(now Time, c CandidateReport) {
	// A host that is known may always report again, however many names were heard.
	was, known := a.reports[c.Node]
	hasRoom := known || len(a.reports) < maxHosts
	if !a.leading || !hasRoom {
		return
	}
	c.TTL = min(max(0, c.TTL), MaxTTL)
	r := report{CandidateReport: c, at: now, fitAt: was.fitAt}
	// Reports are kept by name. A copy of a card must not hide the machine that has every write.
	hasRival := known && was.Machine != r.Machine && a.isFresh(now, was)
	if hasRival && a.hasAll(was) && !a.hasAll(r) {
		return
	}
	if len(a.fact.Confirming()) > 0 && a.verdict(now, r).Reason == "" {
		r.fitAt = now
	}
	a.reports[c.Node] = r
	a.noteLeaving(now, r)
}

// noteLeaving notes that the holder stops, or has stopped, at a person's order. The arbiter that was told so
// may have been another one.
func (a *Arbiter) noteLeaving(now Time, r report) {
	if r.Leaving == "" || !a.fact.isHolder(r) || r.LeavingTerm != a.fact.Term {
		return
	}
	a.leaving = r.Leaving
	a.leavingAt = now
	if a.fact.Released && a.release.why == "" {
		a.release.why = r.Leaving
	}
}

// setLeading forgets everything that only this leadership, or the one before, has seen.
func (a *Arbiter) setLeading(now Time, yes bool) {
	a.leading = yes
	a.termSince = now
	a.lastAck = 0
	a.lastAckID = 0
	a.lastServingAck = 0
	a.proposed = 0
	a.releasing = 0
	a.requested = nil
	a.stalledFor = 0
	a.votersDiskless = false
	a.forgetHolder()
	clear(a.pending)
	clear(a.reports)
}

// forgetHolder drops everything that concerns a previous holder, or that an earlier leadership
// has heard.
func (a *Arbiter) forgetHolder() {
	a.fence = fenceState{}
	a.machine = machineChange{}
	a.release = pendingRelease{}
	a.restartsAt = 0
	a.leaving = ""
	a.recording = nil
	a.evidence.clear()
}

// onFact takes a new committed state. A new holder gets the full wait of S3 from here.
func (a *Arbiter) onFact(now Time, f Fact) {
	if !f.newer(a.fact) && a.fact.Term != 0 {
		return
	}
	if f.Term != a.fact.Term {
		a.lastAck = 0
		a.lastAckID = 0
		a.requested = nil
		a.forgetHolder()
		if a.leading {
			a.termSince = now
		}
	}
	if f.Electorate != a.fact.Electorate {
		// This process is new, or a majority of the present voters need not overlap with one that has pledged.
		a.pledges.unknownAt = max(now, 1)
	}
	if f.Machine == a.machine.proposed {
		a.machine.proposed = 0
	}
	if f.Term >= a.proposed {
		a.proposed = 0
	}
	if a.recording != nil && (f.Confirmers.ID == a.recording.ID || f.Released) {
		a.recording = nil
	}
	a.fact = f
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
		return a.proposeConfirmers(now)
	}
	if set, changed := a.inSync(now); changed {
		a.inSyncProposedAt = now
		a.inSyncProposedTerm = a.fact.Term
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
		a.fence.pendingID = a.fenceIDs
		return append(out, Fence{a.fence.pendingID, a.fact.Term, a.fact.Holder})
	}
	if !j.Due {
		return append(out, a.tellBlocked(now, j)...)
	}
	a.blockedWhy = ""
	a.proposed = a.fact.Term + 1
	return append(out, Propose{
		Term:      a.proposed,
		Holder:    j.To,
		Machine:   a.reports[j.To].Machine,
		TTL:       a.reports[j.To].TTL,
		Automatic: j.Automatic,
		Fenced:    j.Fenced,
		Reason:    j.Reason,
		By:        j.By,
		Notes:     append(j.Evidence, j.Notes...),
	})
}

// tellBlocked tells why no host is promoted although the term is over: at once, and again after
// a while if the reason has changed.
func (a *Arbiter) tellBlocked(now Time, j Judgement) []Action {
	why := strings.Join(j.Why, "; ")
	if !j.Over {
		a.blockedWhy = ""
		return nil
	}
	toldRecently := a.blockedWhy != "" && now < a.blockedAt+a.tm.Blackout()/2
	if why == a.blockedWhy || toldRecently {
		return nil
	}
	a.blockedWhy = why
	a.blockedAt = now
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
