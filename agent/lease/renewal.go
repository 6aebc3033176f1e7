package lease

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// onRenewal refuses a renewal, or asks a quorum to confirm that this host still is the arbiter (S2); onConfirmed then
// answers. Beyond [Arbiter.refuseReason], it refuses a holder that went down and may have lost writes that other hosts
// have, and a new holder while this voter's pledge to the previous one lasts (S11).
func (a *Arbiter) onRenewal(now Time, r Renewal) []Action {
	if why := a.refuseReason(r); why != "" {
		out := a.proposeOtherMachine(now, r)
		out = append(out, a.proposeLongerTTL(now, r)...)
		return append(out, Refuse{r.ID, why})
	}
	if r.WentDown && a.prefersConfirmer(now) {
		a.fence.unnecessary = true
		return []Action{Refuse{r.ID, r.From + " went down and may have lost its last writes, which a standby has: that takes over"}}
	}
	holderReport := CandidateReport{Node: r.From, Machine: r.Machine, WentDown: r.WentDown, OwnRevision: a.reports[r.From].OwnRevision}
	if storers := a.awaitedStorers(now, report{CandidateReport: holderReport}); storers != "" && a.fact.ServedTerm == r.Term {
		a.fence.unnecessary = true
		return []Action{Refuse{r.ID, r.From + ": " + whyAwaitsStorers(storers)}}
	}
	claim := a.claimToClear()
	if claim != (Claim{}) {
		a.pledges.askedAt = now
		if err := a.Clear(now, claim); err != nil {
			return []Action{Refuse{r.ID, err.Error()}}
		}
	}
	a.pendingRenewals[r.ID] = r
	return []Action{Confirm{r.ID, claim}}
}

// onConfirmed acknowledges a renewal if a quorum has confirmed this arbiter, and if nothing has
// changed meanwhile that forbids it (S2).
func (a *Arbiter) onConfirmed(now Time, e Confirmed) []Action {
	r, ok := a.pendingRenewals[e.ID]
	if !ok {
		return nil
	}
	delete(a.pendingRenewals, e.ID)
	why := a.refuseReason(r)
	if why == "" && !e.OK {
		why = "a quorum did not confirm that this host is still the arbiter"
	}
	if why == "" && a.claimToClear() != (Claim{}) {
		if err := a.Clear(now, e.Cleared); err != nil {
			why = err.Error()
		}
	}
	if why != "" {
		return []Action{Refuse{e.ID, why}}
	}
	a.noteAck(now, r, e)
	out := []Action{a.ackFor(now, r)}
	if a.fact.Pause == Resuming && r.Epoch == a.fact.Epoch {
		out = append(out, ProposeResumed{r.Epoch})
	}
	if r.Serving && a.fact.ServedTerm != a.fact.Term { // record that at once: its gate and the last master wait for it
		out = append(out, a.decide(now)...)
	}
	return out
}

// noteAck records that a renewal is acknowledged now, which restarts the wait for the end of the lease, and stores what
// the renewal says of the holder.
func (a *Arbiter) noteAck(now Time, r Renewal, e Confirmed) {
	a.pledges.cleared = a.fact.claim()
	a.pledges.level = e.Level
	if alive, _ := a.HolderAlive(now); !alive {
		a.renewingSince = now
	}
	a.lastAck = now
	a.lastAckID = max(a.lastAckID, e.ID)
	a.fence.unnecessary = false
	a.fence.switchedOff = "" // it was off, no host could follow, and now it is back
	a.manualFailover = nil   // the holder is alive, which voids the request for a failover
	if r.Serving {
		a.lastServingAck = now
		a.stalledFor = max(0, r.StalledFor)
		a.synchronous = r.Synchronous
	}
	a.votersDiskless = e.VotersDiskless
	switch {
	case r.Leaving != "":
		a.leavingWhy = r.Leaving
		a.leavingAt = now
	case r.Serving && now >= a.leavingAt+a.timings.TTL/3:
		// The holder stays after all. A delayed renewal from before the request would have arrived by now.
		a.leavingWhy = ""
	}
	switch {
	case r.Restarts:
		a.restartAnnouncedAt = now
	case now >= a.restartAnnouncedAt+a.timings.TTL/3: // a delayed earlier renewal would have arrived by now
		a.restartAnnouncedAt = 0
	}
	a.noteTrouble(now, r)
}

// ackFor returns the answer to a granted renewal. It asks a holder in trouble to step down, if another host can follow
// and the master has not just changed repeatedly.
func (a *Arbiter) ackFor(now Time, r Renewal) Ack {
	ack := Ack{ID: r.ID, Listed: a.listsConfirmers()}
	if why := a.stepDownReason(now); why != "" && (r.Serving || r.DiskFailed) {
		switch j := a.Judge(now); {
		case !j.Possible:
			ack.Stay = why + ", but no host can follow: " + strings.Join(j.Why, "; ")
		case now < a.noStepDownUntil(now) && !r.DiskFailed:
			ack.Stay = why + ", but the master has just changed repeatedly; `sudo relevo acknowledge` ends the backoff"
		default:
			ack.StepDown = why
		}
	}
	return ack
}

// refuseAll rejects the renewals that wait for a quorum.
func (a *Arbiter) refuseAll(why string) []Action {
	var out []Action
	for _, id := range slices.Sorted(maps.Keys(a.pendingRenewals)) { // The same events must give the same actions.
		out = append(out, Refuse{id, why})
	}
	return out
}

// refuseReason returns why a renewal must not be acknowledged. It returns "" if the renewal may be acknowledged as soon
// as a quorum has confirmed this arbiter (S2).
func (a *Arbiter) refuseReason(r Renewal) string {
	switch {
	case !a.leading:
		return "this host is not the arbiter"
	case a.proposedTerm != 0:
		return fmt.Sprintf("term %d is being given to another host", a.fact.Term)
	case a.releasingTerm == r.Term:
		return fmt.Sprintf("term %d is being released", r.Term)
	case !a.fact.isHeldBy(r.From, r.Term) && !offTermCheck: // off… is a test control
		return fmt.Sprintf("%s does not hold term %d: %v", r.From, r.Term, a.fact)
	case a.fact.Pause != Paused && r.Epoch < a.fact.Epoch && !offTermCheck: // off… is a test control
		// The holder would take the acknowledgement for an endless lease, as in a pause. And the pause can end without
		// its knowledge: an earlier process of its host may have known of the resume, and a delayed renewal of that
		// process would complete it.
		return r.From + " does not know yet that a pause is over"
	case a.fence.pendingID != 0:
		return r.From + " is being switched off by the fence"
	case a.machine.proposed != 0:
		return "the voters are recording that the holder is another machine called " + r.From
	case r.Machine != a.fact.Machine && a.neverServed() && !offMachineCheck: // off… is a test control
		return "another machine called " + r.From + " was named the first master, and may run its control plane without a lease: if that machine is surely off, run `relevo failover --force --to " + r.From + "`"
	case r.Machine != a.fact.Machine && !offMachineCheck: // off… is a test control
		return "another machine called " + r.From + " has the lease: give each host its own name, or wait until that lease has run out"
	case r.TTL > a.fact.TTL:
		return fmt.Sprintf("the voters are recording that the lease of %s lasts %v", r.From, r.TTL)
	}
	return ""
}

// neverServed reports whether no master has ever served. The first master may have run its control plane before there
// was a lease, and keeps it running until its first renewal. So no wait proves that it has stopped.
func (a *Arbiter) neverServed() bool { return a.fact.ServedTerm == 0 }

// lastHeardAt returns the moment from which the arbiter waits for the end of the lease (S3): the last ack, or the start
// of the term or of this host's leadership. A renewal counts too if it was refused only because pledges to the previous
// holder still last (S11). Such a holder is not silent, and a successor would have to wait for the same pledges.
func (a *Arbiter) lastHeardAt() Time { return max(a.lastAck, a.termSince, a.pledges.askedAt) }

// leaseEnd returns when the arbiter stops waiting for a silent holder: its lease has certainly run out (S3), and any
// extra wait has passed.
func (a *Arbiter) leaseEnd() Time {
	return a.lastHeardAt() + a.longerTimings().ExpiryWait() + a.extraWait()
}

// longerTimings returns the timings of the holder or of this host, whichever has the longer
// lease_ttl. They differ while an operator changes the setting host by host.
func (a *Arbiter) longerTimings() Timings { return Timings{max(a.timings.TTL, a.fact.TTL)} }

// proposeLongerTTL has the voters record that the holder counts a longer lease than they know. The holder is not
// acknowledged before that, because the next arbiter must wait as long, and may never hear that holder. The recorded
// value becomes smaller again only with the next term.
func (a *Arbiter) proposeLongerTTL(now Time, r Renewal) []Action {
	if !a.holdsOpenTerm(r.From, r.Term) || r.Machine != a.fact.Machine {
		return nil
	}
	busy := a.fence.pendingID != 0 || a.machine.proposed != 0 || now < a.machine.proposeAt
	if busy || r.TTL <= a.fact.TTL || r.TTL > MaxTTL {
		return nil
	}
	a.machine.proposeAt = now + a.timings.RenewInterval()
	return []Action{ProposeMachine{a.fact.Term, a.fact.Holder, a.fact.Machine, r.TTL}}
}

// nothingDueBefore returns the time before which the arbiter will neither propose a new term nor ask the fence device,
// whatever the candidates report, because the holder has renewed recently. It returns 0 if there is no running lease to
// wait for. Nearly always that time lies ahead, and the callers can skip the costly [Arbiter.Judge].
func (a *Arbiter) nothingDueBefore() Time {
	switch {
	case a.fact.Term == 0 || a.fact.Released || a.fence.switchedOff == a.fact.Holder || offWaitForLeaseEnd: // off… is a test control
		return 0
	case a.policy.Fence:
		return a.earliestFenceAt()
	}
	return a.leaseEnd()
}

// earliestFenceAt returns from when the fence device may be asked to switch a silent holder off. That is when the
// holder begins to stop by itself, or is about to be silenced, so little is lost by switching it off.
func (a *Arbiter) earliestFenceAt() Time {
	return a.lastHeardAt() + a.longerTimings().TTL - a.longerTimings().StopBefore() + a.extraWait()
}

// proposeOtherMachine handles a renewal from another machine with the holder's name, such as a new host with the old SD
// card. It proposes that machine as the holder once the old machine's lease has certainly run out. It never does in a
// paused cluster, where the lease does not run out, nor before the first master has served (see [Arbiter.neverServed]).
//
// A machine that was proposed once is proposed again until it is committed: no renewal may be
// acknowledged before that is known.
func (a *Arbiter) proposeOtherMachine(now Time, r Renewal) []Action {
	if !a.holdsOpenTerm(r.From, r.Term) || a.fence.pendingID != 0 {
		return nil
	}
	if r.Machine != a.fact.Machine && now < a.leaseEnd() {
		a.machine.duplicateAt = now
	}
	if (a.fact.Pause != Running || a.neverServed()) && !offMachineCheck { // off… is a test control
		return nil
	}
	if now < a.machine.proposeAt {
		return nil
	}
	if a.machine.proposed == 0 {
		if r.Machine == a.fact.Machine || now < a.leaseEnd() {
			return nil
		}
		a.machine.proposed = r.Machine
	}
	a.machine.proposeAt = now + a.timings.RenewInterval()
	return []Action{ProposeMachine{a.fact.Term, a.fact.Holder, a.machine.proposed, r.TTL}}
}
