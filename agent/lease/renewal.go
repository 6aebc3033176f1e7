package lease

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// onRenewal refuses a renewal, or asks a quorum to confirm this arbiter (S2).
func (a *Arbiter) onRenewal(now Time, r Renewal) []Action {
	if why := a.refuseReason(r); why != "" {
		out := a.changeMachine(now, r)
		out = append(out, a.noteLongerTTL(now, r)...)
		return append(out, Refuse{r.ID, why})
	}
	if r.WentDown && a.prefersConfirmer(now) {
		a.fence.needless = true
		return []Action{Refuse{r.ID, r.From + " went down and may have lost its last writes, which a standby has: that takes over"}}
	}
	own := CandidateReport{Node: r.From, Machine: r.Machine, WentDown: r.WentDown, OwnRevision: a.reports[r.From].OwnRevision}
	if storers := a.awaitedStorers(now, report{CandidateReport: own}); storers != "" && a.fact.ServedTerm == r.Term {
		a.fence.needless = true
		return []Action{Refuse{r.ID, r.From + ": " + lacksStored(storers)}}
	}
	claim := a.uncleared()
	if claim != (Claim{}) {
		a.pledges.askedAt = now
		if err := a.Clear(now, claim); err != nil {
			return []Action{Refuse{r.ID, err.Error()}}
		}
	}
	a.pending[r.ID] = r
	return []Action{Confirm{r.ID, claim}}
}

// onConfirmed acknowledges a renewal if a quorum has confirmed this arbiter, and if nothing has
// changed meanwhile that forbids it (S2).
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
	a.noteAck(now, r, e)
	out := []Action{a.ackFor(now, r)}
	if a.fact.Pause == Resuming && r.Epoch == a.fact.Epoch {
		out = append(out, ProposeResumed{r.Epoch})
	}
	if r.Serving && a.fact.ServedTerm != a.fact.Term { // the gate and the last master wait for that record
		out = append(out, a.decide(now)...)
	}
	return out
}

// noteAck notes that a renewal is acknowledged now, and what it says of the holder.
func (a *Arbiter) noteAck(now Time, r Renewal, e Confirmed) {
	a.pledges.cleared = a.fact.claim()
	a.pledges.level = e.Level
	if alive, _ := a.Alive(now); !alive {
		a.renewingSince = now
	}
	a.lastAck = now
	a.lastAckID = max(a.lastAckID, e.ID)
	a.fence.needless = false
	a.fence.switchedOff = "" // it was off, no host could follow, and now it is back
	a.requested = nil        // the holder is alive, which voids the request for a failover
	if r.Serving {
		a.lastServingAck = now
		a.stalledFor = max(0, r.StalledFor)
		a.synchronous = r.Synchronous
	}
	a.votersDiskless = e.VotersDiskless
	switch {
	case r.Leaving != "":
		a.leaving = r.Leaving
		a.leavingAt = now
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
}

// ackFor returns the answer to a granted renewal. It asks a holder in trouble to step down.
func (a *Arbiter) ackFor(now Time, r Renewal) Ack {
	ack := Ack{ID: r.ID, Listed: a.listsConfirmers()}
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
	return ack
}

// refuseAll rejects the renewals that wait for a quorum.
func (a *Arbiter) refuseAll(why string) []Action {
	var out []Action
	for _, id := range slices.Sorted(maps.Keys(a.pending)) { // The same events must give the same actions.
		out = append(out, Refuse{id, why})
	}
	return out
}

// refuseReason returns why a renewal must not be acknowledged, "" if it may be as soon as a
// quorum has confirmed this arbiter (S2).
func (a *Arbiter) refuseReason(r Renewal) string {
	switch {
	case !a.leading:
		return "this host is not the arbiter"
	case a.proposed != 0:
		return fmt.Sprintf("term %d is being given to another host", a.fact.Term)
	case a.releasing == r.Term:
		return fmt.Sprintf("term %d is being released", r.Term)
	case !a.fact.names(r.From, r.Term) && !offTerm:
		return fmt.Sprintf("%s does not hold term %d: %v", r.From, r.Term, a.fact)
	case a.fact.Pause != Paused && r.Epoch < a.fact.Epoch && !offTerm:
		// It would take the acknowledgement for a lease that lasts as long as the pause. An
		// earlier process of its host may have known more, and a late renewal of that process
		// may end the pause behind its back.
		return r.From + " does not know yet that a pause is over"
	case a.fence.pendingID != 0:
		return r.From + " is being switched off by the fence"
	case a.machine.proposed != 0:
		return "the voters are recording that the holder is another machine called " + r.From
	case r.Machine != a.fact.Machine && a.neverServed() && !offMachine:
		return "another machine called " + r.From + " was named the first master, and may run its control plane without a lease: if that machine is surely off, run `relevo failover --force --to " + r.From + "`"
	case r.Machine != a.fact.Machine && !offMachine:
		return "another machine called " + r.From + " has the lease: give each host its own name, or wait until that lease has run out"
	case r.TTL > a.fact.TTL:
		return fmt.Sprintf("the voters are recording that the lease of %s lasts %v", r.From, r.TTL)
	}
	return ""
}

// neverServed reports whether no master has ever served. The first one may have run its control
// plane before there was a lease, and goes on until its first renewal. No wait ends that.
func (a *Arbiter) neverServed() bool { return a.fact.ServedTerm == 0 }

// heardAt returns the moment from which S3 counts. A holder that waits to be cleared is not silent, and its
// successor would have to wait for the same voters.
func (a *Arbiter) heardAt() Time { return max(a.lastAck, a.termSince, a.pledges.askedAt) }

// leaseEnd returns when the lease of the holder has surely run out (S3), and it is not waited for any more.
func (a *Arbiter) leaseEnd() Time { return a.heardAt() + a.longerTimings().Wait() + a.extraWait() }

// longerTimings returns the timings of the holder or of this host, whichever has the longer
// lease_ttl. They differ while a person changes the setting host by host.
func (a *Arbiter) longerTimings() Timings { return Timings{max(a.tm.TTL, a.fact.TTL)} }

// noteLongerTTL has the voters record a longer lease before the holder is acknowledged: the
// next arbiter may never hear that holder. The value becomes smaller again only with the next
// term.
func (a *Arbiter) noteLongerTTL(now Time, r Renewal) []Action {
	if !a.holdsOpenTerm(r.From, r.Term) || r.Machine != a.fact.Machine {
		return nil
	}
	busy := a.fence.pendingID != 0 || a.machine.proposed != 0 || now < a.machine.proposeAt
	if busy || r.TTL <= a.fact.TTL || r.TTL > MaxTTL {
		return nil
	}
	a.machine.proposeAt = now + a.tm.Renew()
	return []Action{ProposeMachine{a.fact.Term, a.fact.Holder, a.fact.Machine, r.TTL}}
}

// quietUntil returns until when nothing can be due, whatever the candidates report: the lease
// holds, and it is too early for the fence. 0 = something may be due now. A cluster is nearly
// always in this state, so this saves weighing the evidence and writing the reasons.
func (a *Arbiter) quietUntil() Time {
	switch {
	case a.fact.Term == 0 || a.fact.Released || a.fence.switchedOff == a.fact.Holder || offS3Wait:
		return 0
	case a.policy.Fence:
		return a.fenceFrom()
	}
	return a.leaseEnd()
}

// fenceFrom returns when the fence device may be asked. From then on the holder stops by
// itself or is about to fall silent, so little is lost by switching it off.
func (a *Arbiter) fenceFrom() Time {
	return a.heardAt() + a.longerTimings().TTL - a.longerTimings().StopBefore() + a.extraWait()
}

// changeMachine replaces the holder by another machine with the same name, such as a new board
// with the old SD card, once the lease of the old machine has surely run out. In a paused
// cluster it never runs out, and before the first master has served nobody knows whether it had
// one.
//
// A machine that was proposed once is proposed again until it is committed: no renewal may be
// acknowledged before that is known.
func (a *Arbiter) changeMachine(now Time, r Renewal) []Action {
	if !a.holdsOpenTerm(r.From, r.Term) || a.fence.pendingID != 0 {
		return nil
	}
	if r.Machine != a.fact.Machine && now < a.leaseEnd() {
		a.machine.duplicateAt = now
	}
	if (a.fact.Pause != Running || a.neverServed()) && !offMachine {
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
	a.machine.proposeAt = now + a.tm.Renew()
	return []Action{ProposeMachine{a.fact.Term, a.fact.Holder, a.machine.proposed, r.TTL}}
}
