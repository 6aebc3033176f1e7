package lease

import (
	"maps"
	"strings"
	"time"
)

// Policy holds the settings of an Arbiter.
type Policy struct {
	MaxLag       time.Duration // how far a standby may be behind and still be promoted automatically
	MaxFailovers int           // automatic failovers per hour; after that an operator must acknowledge them. See [Unlimited]
	// Fence means that there is a fence device, which can switch a silent holder off and confirm it.
	Fence bool
	// AcceptLostWrites lets a host take over although it may lack lasting writes. It switches off rules L4 and L5.
	AcceptLostWrites bool
}

// report is a candidate's report with the time at which it arrived.
type report struct {
	CandidateReport
	at         Time
	eligibleAt Time // when a report last showed that the host could be promoted; 0 = never, or there are no confirmers
}

// pendingRelease holds what the last holder said when it released its term. It counts until the next term begins.
type pendingRelease struct {
	to           string // the successor that the holder asked for
	toMachine    uint64 // the machine that last reported under that name; 0 = none had
	why          string
	toHasAllData bool // the holder has verified that this successor has all of its data
	automatic    bool // no operator had asked for the release
}

// provesComplete reports whether r comes from the host that the holder, when it released its term, named as its
// successor and verified to have all of its data.
func (p pendingRelease) provesComplete(r report) bool {
	return p.toHasAllData && r.Node == p.to && (p.toMachine == 0 || r.Machine == p.toMachine)
}

// fenceState tracks the attempts to switch the current holder off with the fence device.
type fenceState struct {
	pendingID   uint64 // of the [Fence] that has no answer yet; 0 = none
	retryAt     Time   // after a failure: the next [Fence] is due from here on
	switchedOff string // the holder, once the device has confirmed it
	// unnecessary means that the holder has rebooted and was refused its lease, so it must not be switched off. It runs
	// no control plane, and the next term may need its vote.
	unnecessary bool
}

// awaits reports whether id is that of the [Fence] that has no answer yet.
func (f fenceState) awaits(id uint64) bool { return f.pendingID != 0 && id == f.pendingID }

// machineChange tracks other machines that have the holder's name, such as a host with a copy of its SD card.
type machineChange struct {
	proposed    uint64 // the machine that is to replace the holder's; 0 = none
	proposeAt   Time   // the next [ProposeMachine] is due from here on
	duplicateAt Time   // when another machine last asked for a lease that was held; 0 = never
}

// Arbiter is the state machine of one voter: it acknowledges the holder's renewals, and decides when the term is over
// and which host gets the next one. It acts only while that voter is the raft leader.
type Arbiter struct {
	node    string
	timings Timings
	policy  Policy

	fact    Fact
	leading bool
	partner string // see [Paired]
	// termSince is when this host became the leader or saw the current term committed, whichever is later. If the
	// holder has not been acknowledged since, the wait for the end of its lease (S3) counts from here.
	termSince Time

	// What the holder of fact.Term did since termSince. 0 = nothing yet.
	lastAck            Time   // when it was last acknowledged
	lastAckID          uint64 // the ID of that renewal
	renewingSince      Time   // since when it has renewed without a gap
	restartAnnouncedAt Time   // when it last announced a restart of its agent

	// lastServingAck holds the moment at which a serving holder of any term was last
	// acknowledged; 0 = not since this host leads.
	lastServingAck Time
	stalledFor     time.Duration // [Renewal.StalledFor] of that renewal
	synchronous    bool          // [Renewal.Synchronous] of that renewal
	votersDiskless bool          // see [Confirmed]

	// Proposals and orders whose outcome is not known yet. No renewal is acknowledged meanwhile (S2). 0 = none.
	proposedTerm  uint64 // the term that was proposed
	releasingTerm uint64 // the term whose release was proposed
	machine       machineChange
	fence         fenceState

	proposedSet  *Confirmers // confirmers that are not committed yet; no term is proposed meanwhile (S8)
	proposeSetAt Time        // when proposedSet is proposed again

	lastFenceID     uint64    // the ID of the last [Fence]
	answeredFenceID uint64    // the highest such ID that has an answer
	manualFailover  *Failover // an operator's request for a new term; nil = there is none

	// leavingWhy is why the holder stops at an operator's request; "" = it does not. If its lease runs out before its
	// release arrives, the change still counts as requested, and not as an automatic failover.
	leavingWhy string
	leavingAt  Time // when a renewal last said so

	release pendingRelease

	pendingRenewals map[uint64]Renewal     // renewals that wait for the confirmation of a quorum, by ID
	reports         map[string]report      // by host
	releases        map[string]pastRelease // the last release of each host
	failovers       map[uint64]Time        // when each automatic failover was committed, by term
	pledges         pledges
	evidence

	inSyncProposedAt   Time     // when an in-sync set was last proposed
	inSyncProposedTerm uint64   // and for which term
	inSyncBuffer       []string // reused for the next set, to save allocations
	blockedWhy         string   // the reason in the last [Blocked]
	blockedAt          Time     // and its time
}

// NewArbiter returns the Arbiter of the voter node. It does nothing until it gets the event [Led].
func NewArbiter(node string, timings Timings, policy Policy) *Arbiter {
	return &Arbiter{
		node:            node,
		timings:         timings,
		policy:          policy,
		pendingRenewals: map[uint64]Renewal{},
		reports:         map[string]report{},
		releases:        map[string]pastRelease{},
		failovers:       map[uint64]Time{},
		evidence:        newEvidence(),
	}
}

// HolderAlive reports whether the holder was acknowledged within the last three renewal intervals. known is false if this
// host is not the arbiter, or has not been for long enough to tell.
func (a *Arbiter) HolderAlive(now Time) (alive, known bool) {
	window := 3 * a.timings.RenewInterval()
	alive = a.lastAck > 0 && now < a.lastAck+window
	known = a.leading && (a.lastAck > 0 || now >= a.termSince+window)
	return alive, known
}

// JustElected reports whether this host became the arbiter, or the term began, too recently for every candidate to have
// reported.
func (a *Arbiter) JustElected(now Time) bool {
	return a.leading && now < a.termSince+2*a.timings.RenewInterval()
}

// Settling reports whether this host is the arbiter, and the master or the arbiter changed within the last two lease
// lengths. The standbys need that time to follow the new master.
func (a *Arbiter) Settling(now Time) bool { return a.leading && now < a.termSince+2*a.timings.TTL }

// CancelFailover cancels a [Failover] that has not led to a new term.
func (a *Arbiter) CancelFailover() { a.manualFailover = nil }

// SetPolicy replaces the policy.
func (a *Arbiter) SetPolicy(p Policy) { a.policy = p }

// Policy returns the policy.
func (a *Arbiter) Policy() Policy { return a.policy }

// Fencing reports whether the fence device was asked to switch a host off, and has not answered. The term may have
// changed since.
func (a *Arbiter) Fencing() bool { return a.answeredFenceID < a.lastFenceID }

// Leading reports whether this host is the arbiter.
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
		if e.Refused && e.Term == a.proposedTerm {
			a.proposedTerm = 0
		}
		if e.Refused && e.Term == a.releasingTerm {
			a.releasingTerm = 0
		}
	case FailedOver:
		maps.DeleteFunc(a.failovers, func(_ uint64, at Time) bool { return now-at >= time.Hour })
		a.failovers[e.Term] = e.At
	case FenceConfirmed:
		a.answeredFenceID = max(a.answeredFenceID, e.ID)
		// Only the answer to the pending order counts, because no renewal was acknowledged since that order was given.
		// An older answer may be about a host that was off, but has booted and renewed since.
		if a.fence.awaits(e.ID) {
			a.fence.switchedOff = a.fact.Holder
			a.fence.pendingID = 0
		}
	case FenceFailed:
		a.answeredFenceID = max(a.answeredFenceID, e.ID)
		if a.fence.awaits(e.ID) {
			a.fence.pendingID = 0
			a.fence.retryAt = now + a.timings.TTL
		}
	case Probed:
		if a.leading && e.Term == a.fact.Term && e.From != a.fact.Holder {
			a.noteProbe(now, e)
		}
	case Suspected:
		a.onSuspected(now, e)
	case Gossiped:
		a.noteGossip(e)
	case Paired:
		a.partner = e.Partner
	case Failover:
		if a.leading {
			a.manualFailover = &e
		}
	}
	return a.decide(now)
}

// holdsOpenTerm reports whether this host is the arbiter, node holds term, and no end of that term has been proposed.
func (a *Arbiter) holdsOpenTerm(node string, term uint64) bool {
	return a.leading && a.fact.isHeldBy(node, term) && a.proposedTerm == 0 && a.releasingTerm != term
}

// onReleaseAsked proposes to end the term that its holder gives back. It ignores a request that does not carry the ID
// of the newest acknowledged renewal (S3).
func (a *Arbiter) onReleaseAsked(now Time, e ReleaseAsked) []Action {
	if !a.holdsOpenTerm(e.From, e.Term) || e.Machine != a.fact.Machine {
		return nil
	}
	// A request may arrive after its sender has died. The next process of that host knows nothing of the release, and
	// may have renewed the lease and be serving.
	outdated := e.Receipt == 0 || e.Receipt != a.lastAckID
	if outdated && !offReceiptCheck { // off… is a test control
		return nil
	}
	a.releasingTerm = e.Term
	a.release = pendingRelease{
		to:           e.To,
		toMachine:    a.reports[e.To].Machine,
		why:          e.Why,
		toHasAllData: e.Proven,
		automatic:    e.Automatic,
	}
	a.releases[e.From] = pastRelease{now, e.Term}
	return []Action{ProposeRelease{e.Term, e.From, e.Why}}
}

// onReported stores the report of a candidate, in the place of its previous one. It ignores the report if this host is
// not the arbiter, or if it would displace that of another machine with the same name that has every acknowledged
// write.
func (a *Arbiter) onReported(now Time, candidate CandidateReport) {
	// The number of reports is bounded, but a host that has reported before may always report again.
	previous, known := a.reports[candidate.Node]
	hasRoom := known || len(a.reports) < maxHosts
	if !a.leading || !hasRoom {
		return
	}
	candidate.TTL = min(max(0, candidate.TTL), MaxTTL)
	r := report{CandidateReport: candidate, at: now, eligibleAt: previous.eligibleAt}
	// Reports are kept by name. A host with a copy of an SD card must not hide the machine that has every write.
	hasRival := known && previous.Machine != r.Machine && a.isFresh(now, previous)
	if hasRival && a.hasAllWrites(previous) && !a.hasAllWrites(r) {
		return
	}
	if len(a.fact.Confirming()) > 0 && a.verdict(now, r).Reason == "" {
		r.eligibleAt = now // for awaitedConfirmer
	}
	a.reports[candidate.Node] = r
	a.noteLeaving(now, r)
}

// noteLeaving learns from the holder's own report that it stops, or has stopped, at an operator's request. The renewal
// or the release that said so may have gone to an earlier arbiter.
func (a *Arbiter) noteLeaving(now Time, r report) {
	if r.Leaving == "" || !a.fact.isHolder(r) || r.LeavingTerm != a.fact.Term {
		return
	}
	a.leavingWhy = r.Leaving
	a.leavingAt = now
	if a.fact.Released && a.release.why == "" {
		a.release.why = r.Leaving
	}
}

// setLeading records that this host has become the arbiter, or has ceased to be. Either way it forgets what it has
// heard as the arbiter, and the wait for the end of the lease starts anew (S3).
func (a *Arbiter) setLeading(now Time, leading bool) {
	a.leading = leading
	a.termSince = now
	a.lastAck = 0
	a.lastAckID = 0
	a.lastServingAck = 0
	a.proposedTerm = 0
	a.releasingTerm = 0
	a.manualFailover = nil
	a.stalledFor = 0
	a.votersDiskless = false
	a.forgetHolder()
	clear(a.pendingRenewals)
	clear(a.reports)
}

// forgetHolder drops what the arbiter knows about the holder, when the term or the leadership changes.
func (a *Arbiter) forgetHolder() {
	a.fence = fenceState{}
	a.machine = machineChange{}
	a.release = pendingRelease{}
	a.restartAnnouncedAt = 0
	a.leavingWhy = ""
	a.proposedSet = nil
	a.evidence.clear()
}

// onFact adopts a new committed state, unless it is an old one that Raft replays, and forgets the proposals that it has
// settled. For a new term, the wait for the end of the lease (S3) starts now.
func (a *Arbiter) onFact(now Time, f Fact) {
	if !f.supersedes(a.fact) && a.fact.Term != 0 {
		return
	}
	if f.Term != a.fact.Term {
		a.lastAck = 0
		a.lastAckID = 0
		a.manualFailover = nil
		a.forgetHolder()
		if a.leading {
			a.termSince = now
		}
	}
	if f.Electorate != a.fact.Electorate {
		// Either this process has just started and has forgotten its pledges, or the voters have changed, so that a
		// majority of them need not overlap with a majority that has pledged. Both require a wait (S11).
		a.pledges.unknownBefore = max(now, 1)
	}
	if f.Machine == a.machine.proposed {
		a.machine.proposed = 0
	}
	if f.Term >= a.proposedTerm {
		a.proposedTerm = 0
	}
	if a.proposedSet != nil && (f.Confirmers.ID == a.proposedSet.ID || f.Released) {
		a.proposedSet = nil
	}
	a.fact = f
}

// decide returns the actions that are due now: the end of a pause, a change of the confirmers or of the hosts in sync,
// an order to the fence device, or the proposal of a new term. [Arbiter.Judge] decides the last two.
func (a *Arbiter) decide(now Time) []Action {
	if !a.leading || a.proposedTerm != 0 {
		return nil
	}
	var out []Action
	if a.fact.Pause == Resuming && (a.fact.Released || a.fact.Term == 0) {
		return []Action{ProposeResumed{a.fact.Epoch}}
	}
	if a.proposedSet != nil {
		return a.proposeConfirmers(now)
	}
	if nodes, changed := a.inSyncHosts(now); changed {
		a.inSyncProposedAt = now
		a.inSyncProposedTerm = a.fact.Term
		proposal := ProposeInSync{Term: a.fact.Term, Nodes: nodes, Tenure: a.tenureToRecord()}
		if a.fact.ServedTerm == a.fact.Term { // a new term begins without confirmers
			proposal.Confirmers = a.fact.Confirmers
		}
		out = append(out, proposal)
	}
	if now < a.nothingDueBefore() {
		a.blockedWhy = ""
		return out
	}
	j := a.Judge(now)
	if j.FenceAt > 0 && now >= j.FenceAt {
		a.lastFenceID++
		a.fence.pendingID = a.lastFenceID
		return append(out, Fence{a.fence.pendingID, a.fact.Term, a.fact.Holder})
	}
	if !j.Due {
		return append(out, a.reportBlocked(now, j)...)
	}
	a.blockedWhy = ""
	a.proposedTerm = a.fact.Term + 1
	return append(out, Propose{
		Term:      a.proposedTerm,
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

// reportBlocked returns a [Blocked] if the term is over and no host can be promoted. It reports the first reason at
// once, and a changed reason only after a pause, so that the log is not flooded.
func (a *Arbiter) reportBlocked(now Time, j Judgement) []Action {
	why := strings.Join(j.Why, "; ")
	if !j.Over {
		a.blockedWhy = ""
		return nil
	}
	toldRecently := a.blockedWhy != "" && now < a.blockedAt+a.timings.BlackoutWait()/2
	if why == a.blockedWhy || toldRecently {
		return nil
	}
	a.blockedWhy = why
	a.blockedAt = now
	return []Action{Blocked{a.fact.Term, why}}
}

// Wake returns when the Arbiter next needs a [Tick], if no other event comes first: to repeat a proposal, to ask the
// fence device, or to give the term away.
func (a *Arbiter) Wake(now Time) Time {
	if !a.leading || a.proposedTerm != 0 {
		return Forever
	}
	if a.proposedSet != nil {
		return a.proposeSetAt
	}
	if until := a.nothingDueBefore(); now < until && !a.policy.Fence {
		return until
	}
	j := a.Judge(now)
	if j.FenceAt > now {
		return j.FenceAt
	}
	if j.WaitUntil > now {
		return j.WaitUntil
	}
	return now + a.timings.RenewInterval() // waiting for a standby to become ready
}
