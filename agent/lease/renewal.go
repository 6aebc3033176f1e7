package lease

import "fmt"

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
	case a.fencing != 0:
		return r.From + " is being switched off by the fence"
	case a.newMachine != 0:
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

// heardAt returns the moment from which S3 counts.
func (a *Arbiter) heardAt() Time { return max(a.lastAck, a.termSince) }

// leaseEnd returns when the lease of the holder has surely run out (S3), and it is not waited for any more.
func (a *Arbiter) leaseEnd() Time { return a.heardAt() + a.longerTimings().Wait() + a.extraWait() }

// longerTimings returns the timings of the holder or of this host, whichever has the longer
// lease_ttl. They differ while a person changes the setting host by host.
func (a *Arbiter) longerTimings() Timings { return Timings{max(a.tm.TTL, a.fact.TTL)} }

// noteLongerTTL has the voters record a longer lease before the holder is acknowledged: the
// next arbiter may never hear that holder. The value becomes smaller again only with the next
// term.
func (a *Arbiter) noteLongerTTL(now Time, r Renewal) []Action {
	if !a.leading || a.proposed != 0 || a.fencing != 0 || a.newMachine != 0 || a.releasing == r.Term || !a.fact.names(r.From, r.Term) ||
		r.Machine != a.fact.Machine || r.TTL <= a.fact.TTL || r.TTL > MaxTTL || now < a.machineProposalAt {
		return nil
	}
	a.machineProposalAt = now + a.tm.Renew()
	return []Action{ProposeMachine{a.fact.Term, a.fact.Holder, a.fact.Machine, r.TTL}}
}

// quietUntil returns until when nothing can be due, whatever the candidates report: the lease
// holds, and it is too early for the fence. 0 = something may be due now. A cluster is nearly
// always in this state, so this saves weighing the evidence and writing the reasons.
func (a *Arbiter) quietUntil() Time {
	switch {
	case a.fact.Term == 0 || a.fact.Released || a.fencedHolder == a.fact.Holder || offS3Wait:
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
	if !a.leading || a.proposed != 0 || a.fencing != 0 || a.releasing == r.Term || !a.fact.names(r.From, r.Term) {
		return nil
	}
	if r.Machine != a.fact.Machine && now < a.leaseEnd() {
		a.duplicateAt = now
	}
	if (a.fact.Pause != Running || a.neverServed()) && !offMachine {
		return nil
	}
	if now < a.machineProposalAt || a.newMachine == 0 && (r.Machine == a.fact.Machine || now < a.leaseEnd()) {
		return nil
	}
	if a.newMachine == 0 {
		a.newMachine = r.Machine
	}
	a.machineProposalAt = now + a.tm.Renew()
	return []Action{ProposeMachine{a.fact.Term, a.fact.Holder, a.newMachine, r.TTL}}
}
