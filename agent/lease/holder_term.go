package lease

import (
	"cmp"
	"fmt"
)

// onFact adopts a new committed state. That state may give this host a new term, end its mastership (S6), or begin or
// end a pause. Units that run without a term of this host are stopped.
func (h *Holder) onFact(now Time, f Fact) []Action {
	if !f.supersedes(h.fact) && h.fact.Term != 0 {
		return nil
	}
	pauseChanged := f.Epoch != h.fact.Epoch
	h.fact = f
	var out []Action
	switch {
	case f.isHeldBy(h.node, f.Term) && h.term != f.Term: // this host gets a new term
		// What runs belongs to an earlier term and stops first (S1, S4). Only the first
		// term of a cluster adopts a control plane that runs.
		if h.unitsStarted() || (h.unitsActive && f.Term > 1) {
			out = append(out, h.endLease(now, f))
			h.enterTerm(f.Term)
			return append(out, h.beginStop(now, "units were running without a lease")...)
		}
		h.enterTerm(f.Term)
		h.phase = Named
		h.nextSend = now
		if offWaitForFirstAck { // off… is a test control
			h.phase = Promoting
			h.unitsActive = true
			h.deadline = now + h.timings.TTL
			out = append(out, SetLease{h.term, h.deadline}, Promote{Term: h.term})
		}
	case h.phase != Standby && !f.isHeldBy(h.node, h.term) && !offTermCheck: // off… is a test control
		return h.standDown(now, f)
	case h.phase == Standby && h.unitsActive && f.Term != 0:
		out = append(out, h.endLease(now, f))
		return append(out, h.beginStop(now, fmt.Sprintf("this host has no lease: %v", f))...)
	}
	if pauseChanged {
		out = append(out, h.onPauseChanged(now, f.Pause)...)
	}
	return out
}

// enterTerm begins a term without a lease.
func (h *Holder) enterTerm(term uint64) {
	h.term = term
	h.deadline = 0
	h.ackedUntil = 0
	h.stepDown = nil
}

// standDown ends this host's mastership because f shows that its term is over (S6). Units that may run are killed at
// once.
func (h *Holder) standDown(now Time, f Fact) []Action {
	h.deadline = 0
	ownReleaseCommitted := h.phase == Releasing && f.Term == h.term && f.Released
	if ownReleaseCommitted {
		h.phase = Standby
		return nil
	}
	h.stepDown = nil
	if h.unitsStarted() || h.unitsActive {
		out := []Action{h.endLease(now, f)}
		out = append(out, h.beginStop(now, fmt.Sprintf("stood down: %v", f))...)
		return append(out, Kill{h.term, "the term is over"})
	}
	h.phase = Standby
	return []Action{ClearLease{}}
}

// onPauseChanged makes a valid lease endless in a pause, and gives it an end afterwards.
//
// A lease of an earlier process is left alone. Raft replays the whole history to a new process, and a pause that ended
// long ago must not prolong that lease.
func (h *Holder) onPauseChanged(now Time, pause PausePhase) []Action {
	if h.deadline <= now || h.inherited {
		return nil
	}
	switch {
	case pause == Paused:
		h.deadline = Forever
	case h.deadline != Forever:
		return nil
	case pause == Running && h.ackedUntil > 0:
		// An operator forced the end of the pause. The arbiter has not waited until this host knew, and may be about to
		// give the term away, so only acknowledged renewals count.
		h.deadline = h.ackedUntil
		h.nextSend = now
	default:
		// The arbiter ends the pause only after it has acknowledged a renewal with this epoch, so its wait for the end
		// of the lease (S3) has not begun.
		h.deadline = now + h.timings.TTL
		h.nextSend = now
	}
	return []Action{SetLease{h.term, h.deadline}}
}

// endLease returns the action that makes the recorded lease end now, because f shows that the term of the units that
// run here is over. The recorded lease may outlast its term, and that of a paused cluster never ends. Ending it makes
// sure that the fence stops the units, and that nothing starts them again, even if the agent dies now.
func (h *Holder) endLease(now Time, f Fact) Action { return SetLease{cmp.Or(h.term, f.Term), now} }
