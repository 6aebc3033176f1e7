package lease

import (
	"cmp"
	"fmt"
)

// Phase is the stage of a mastership that a [Holder] is in.
type Phase int

// The phases, in the order in which a mastership passes them.
const (
	Standby   Phase = iota // the host does not hold the lease
	Named                  // the committed term names this host, which has no valid lease; units that run are silent
	Promoting              // the lease is valid, and the takeover runs
	Master                 // the lease is valid, and the control plane runs
	Stopping               // the control plane is being stopped
	Releasing              // the control plane has stopped for good, and the term is being given back
)

func (p Phase) String() string {
	return [...]string{"standby", "named", "promoting", "master", "stopping", "releasing"}[p]
}

// Lease is what [SetLease] wrote. After a restart of the agent the next Holder begins with it.
type Lease struct {
	Term     uint64
	Deadline Time
}

// Holder is the state machine of one candidate.
type Holder struct {
	node string
	tm   Timings

	fact       Fact
	phase      Phase
	term       uint64 // the term that phase belongs to
	deadline   Time   // S1: t_send + TTL of the newest acknowledged renewal; 0 = no lease; Forever in a pause
	ackedUntil Time   // t_send + TTL also during a pause; 0 = this process has no ack yet
	active     bool   // units may be running
	nextSend   Time
	killAt     Time // in Stopping: when units that still run are killed
	killing    bool
	abandonAt  Time // in Stopping: when the lease is no longer renewed
	diskFailed bool
	stepDown   *StepDown // the order to give the term back after stopping; nil = the holder keeps the term
	ordered    bool      // a person asked for stepDown, or switches the host off
	inherited  bool      // the lease is that of an earlier process, with an end, and this one has no ack yet
	fenced     bool      // see [Holder.SetFenced]
	lapsed     bool      // the lease has ended under this process, and the units wait for the next one
}

// NewHolder returns the machine of node. was is the lease that an earlier process of this boot
// wrote, if any. active tells whether control-plane units run.
func NewHolder(node string, tm Timings, was Lease, active bool) *Holder {
	h := &Holder{node: node, tm: tm, active: active}
	if was.Term != 0 && was.Deadline > 0 {
		h.term, h.deadline, h.phase = was.Term, was.Deadline, Named
		h.fact = Fact{Term: was.Term, Holder: node}
		h.inherited = was.Deadline != Forever
	}
	return h
}

// Phase returns the stage that the machine is in.
func (h *Holder) Phase() Phase { return h.phase }

// Term returns the term that the phase belongs to.
func (h *Holder) Term() uint64 { return h.term }

// Deadline returns the end of the lease; 0 = there is none.
func (h *Holder) Deadline() Time { return h.deadline }

// Fact returns the newest committed state that the machine knows.
func (h *Holder) Fact() Fact { return h.fact }

// MayStart reports whether the phase lets something other than a takeover, such as Restart= or
// a person, start the units now.
func (h *Holder) MayStart() bool { return h.phase == Promoting || h.phase == Master }

// Leaving returns why this host gives its term back at a person's order; "" = it does not.
func (h *Holder) Leaving() string {
	if h.stepDown == nil || !h.ordered {
		return ""
	}
	return h.stepDown.Why
}

// Active reports whether units may be running.
func (h *Holder) Active() bool { return h.active }

// Overdue reports whether renewals have failed for so long that [Holder.SetFenced] matters.
func (h *Holder) Overdue(now Time) bool { return h.deadline != 0 && now >= h.deadline-h.tm.Stale() }

// SetFenced tells whether the kernel is seen to silence the whole API when the lease ends (S9). While the renewals
// are overdue, the caller looks before each step.
func (h *Holder) SetFenced(inForce bool) { h.fenced = inForce }

// waits reports whether the units may outlast the lease, because the kernel silences them (S5).
func (h *Holder) waits(now Time) bool {
	return (h.fenced || offFenced) && h.active && (h.phase == Named || h.MayStart()) && h.deadline != 0 && now-h.tm.Silent() < h.deadline
}

// Step takes one event and returns the actions to carry out, in this order.
func (h *Holder) Step(now Time, ev Event) []Action {
	var out []Action
	switch e := ev.(type) {
	case Fact:
		out = h.onFact(now, e)
	case Acked:
		out = h.onAcked(now, e)
	case Pledged:
		if h.holds(e.Term) && h.deadline != 0 && h.ackedUntil != 0 {
			h.ackedUntil = max(h.ackedUntil, e.SentAt+h.tm.TTL)
			out = h.extend(now, e.SentAt+h.tm.TTL)
		}
	case Promoted:
		if h.phase == Promoting && e.Term == h.term {
			if e.Err == nil {
				h.phase, h.nextSend = Master, now // the voters record that it serves
			} else {
				h.stepDown, h.ordered = &StepDown{Term: h.term, Why: "promotion failed: " + e.Err.Error()}, false
				out = h.stop(now, h.stepDown.Why)
			}
		}
	case Units:
		h.active = e.Active
		if !e.Active && h.phase == Stopping {
			out = h.stopped(now)
		}
	case NotRenewed:
		// A new arbiter refuses for a moment. A lease that is running out is asked for again
		// soon: the next regular renewal may be the last one.
		if e.Term == h.term && (h.deadline > now || h.waits(now)) && h.deadline != Forever {
			h.nextSend = min(h.nextSend, now+h.tm.TTL/24)
		}
	case NotedLate:
		switch {
		case !h.MayStart() || offDeadline:
		case h.waits(now) && !e.Failed:
			h.phase, out = Promoting, []Action{Promote{h.term, true}}
		default:
			out = h.stop(now, "the lease was renewed too late")
		}
	case Disk:
		h.diskFailed = e.Failed
		h.nextSend = now
		if h.killing {
			h.killAt = now
		}
	case ArbiterKnown:
		h.nextSend = now
	case StepDown:
		if e.Term == h.term && (h.phase == Named || h.phase == Promoting || h.phase == Master) {
			h.stepDown, h.ordered = &e, !e.Automatic
			h.nextSend = now // A hears of the order even if the lease runs out before the release
			if h.phase == Named && !h.active {
				out = h.stopped(now)
			} else {
				out = h.stop(now, e.Why)
			}
		}
	}
	out = append(out, h.enforce(now)...)
	return append(out, h.send(now)...)
}

// onFact takes a new committed state. It names this host for a new term, ends its mastership
// (S6), or starts or ends a pause.
func (h *Holder) onFact(now Time, f Fact) []Action {
	if !f.newer(h.fact) && h.fact.Term != 0 {
		return nil
	}
	was := h.fact
	h.fact = f
	var out []Action
	switch {
	case f.names(h.node, f.Term) && h.term != f.Term: // this host gets a new term
		if h.phase >= Promoting && h.phase <= Stopping || h.active && f.Term > 1 {
			// What runs belongs to an earlier term and stops first (S1, S4). Only the first
			// term of a cluster adopts a control plane that runs.
			out = append(out, h.endLease(now, f))
			h.term, h.deadline, h.ackedUntil, h.stepDown = f.Term, 0, 0, nil
			return append(out, h.stop(now, "units were running without a lease")...)
		}
		h.term, h.deadline, h.ackedUntil, h.phase, h.nextSend, h.stepDown = f.Term, 0, 0, Named, now, nil
		if offFirstAck {
			h.phase, h.active, h.deadline = Promoting, true, now+h.tm.TTL
			out = append(out, SetLease{h.term, h.deadline}, Promote{Term: h.term})
		}
	case h.phase != Standby && !f.names(h.node, h.term) && !offTerm: // S6
		if f.Term == h.term && f.Released { // the release of this host is committed
			if h.phase == Releasing {
				h.phase, h.deadline = Standby, 0
				return nil
			}
		}
		h.deadline, h.stepDown = 0, nil
		if h.phase == Stopping || h.active || h.phase == Promoting || h.phase == Master {
			out = append(out, h.endLease(now, f))
			out = append(out, h.stop(now, fmt.Sprintf("stood down: %v", f))...)
			return append(out, Kill{h.term, "the term is over"})
		}
		h.phase = Standby
		return append(out, ClearLease{})
	case h.phase == Standby && h.active && f.Term != 0:
		out = append(out, h.endLease(now, f))
		return append(out, h.stop(now, fmt.Sprintf("this host has no lease: %v", f))...)
	}
	// In a paused cluster a holder with a lease keeps it for ever. When the pause ends, it
	// counts a full TTL from now: A has not acknowledged this epoch yet, so the wait of S3 has
	// not begun.
	//
	// A lease of an earlier process is left alone. Raft replays the whole history to a new
	// process, and a pause that ended long ago must not prolong that lease.
	if h.deadline > now && was.Epoch != f.Epoch && !h.inherited {
		switch {
		case f.Pause == Paused:
			h.deadline = Forever
			out = append(out, SetLease{h.term, h.deadline})
		case h.deadline == Forever:
			if h.deadline = now + h.tm.TTL; f.Pause == Running && h.ackedUntil > 0 {
				// A person forced the end of the pause: A has not waited until this host knew,
				// and its wait may be over.
				h.deadline = h.ackedUntil
			}
			h.nextSend = now
			out = append(out, SetLease{h.term, h.deadline})
		}
	}
	return out
}

// endLease ends the lease of the units that run here, because f shows that their term is over.
// The lease that was written before may outlive its term, and that of a paused cluster never
// ends. So this makes sure that the fence stops the units, and that nothing starts them again,
// even if the agent dies now.
func (h *Holder) endLease(now Time, f Fact) Action { return SetLease{cmp.Or(h.term, f.Term), now} }

// holds reports whether this host has term, and means to run the control plane in it.
func (h *Holder) holds(term uint64) bool {
	return h.fact.names(h.node, term) && term == h.term && h.phase != Releasing && h.phase != Standby
}

// onAcked extends the lease, counted from the moment of sending (S1).
func (h *Holder) onAcked(now Time, e Acked) []Action {
	if !h.holds(e.Term) {
		return nil
	}
	end := e.SentAt + h.tm.TTL
	h.ackedUntil = max(h.ackedUntil, end)
	if h.fact.Pause == Paused && e.Epoch == h.fact.Epoch {
		end = Forever
	}
	h.inherited = false
	return h.extend(now, end)
}

// extend moves the deadline to end. A host that had no valid lease starts the takeover (S4).
func (h *Holder) extend(now, end Time) []Action {
	// A process that has inherited the endless lease of a pause has to replicate what runs. Units that an operator
	// has stopped stay down.
	resumes := end == Forever && h.phase == Named && h.active
	if end <= h.deadline && !resumes || end <= now {
		return nil
	}
	h.deadline = end
	out := []Action{SetLease{h.term, end}}
	if h.phase == Named && end-h.tm.StopBefore() > now {
		h.phase, h.active, h.lapsed = Promoting, true, false
		out = append(out, Promote{Term: h.term})
	}
	return out
}

// enforce begins to stop before the lease ends, unless the units may wait, and kills what does not stop (S1, S5).
// It runs after every event.
func (h *Holder) enforce(now Time) []Action {
	var out []Action
	if late := now >= h.deadline-h.tm.StopBefore() && !offDeadline; late {
		switch {
		case h.waits(now):
			if now >= h.deadline && h.MayStart() {
				// The kernel is told again, since its timeouts do not count a suspend.
				h.phase, h.lapsed, out = Named, true, []Action{SetLease{h.term, h.deadline}}
			}
		case h.phase == Promoting, h.phase == Master, h.phase == Named && h.deadline != 0:
			// This also stops units that are not known to run: while the lease lasted, anybody
			// could start them.
			out = h.stop(now, "the lease was not renewed")
		}
	}
	if h.phase == Stopping && now >= h.nextKill() {
		h.killAt = now + h.tm.TTL/12
		if h.abandoned(now) {
			h.killAt = now + h.tm.Silent()
		}
		h.killing = true
		out = append(out, Kill{h.term, "the units have not stopped in time"})
	}
	return out
}

// send renews the lease as long as this host has the term, also while it stops: a planned stop
// may take longer than the lease. After the stop it sends the release instead.
func (h *Holder) send(now Time) []Action {
	if !h.fact.names(h.node, h.term) || h.phase == Standby || now < h.nextSend {
		if h.phase == Releasing && h.fact.Term == h.term && now >= h.nextSend {
			h.nextSend = now + h.tm.Renew()
			return []Action{Release{h.term, h.stepDown.Why, h.stepDown.To, h.stepDown.Automatic, false}}
		}
		return nil
	}
	h.nextSend = now + h.tm.Renew()
	if h.phase == Releasing {
		return []Action{Release{h.term, h.stepDown.Why, h.stepDown.To, h.stepDown.Automatic, false}}
	}
	if h.abandons(now) {
		return nil
	}
	if h.needsPledges(now) {
		return []Action{SendRenewal{h.term, h.fact.Epoch}, AskPledges{h.term}}
	}
	return []Action{SendRenewal{h.term, h.fact.Epoch}}
}

// needsPledges reports whether a renewal has failed, and the voters can stand in for the arbiter (S10). They only
// extend a lease that an arbiter has given to this process.
func (h *Holder) needsPledges(now Time) bool {
	return h.fact.HasPledges() && h.ackedUntil != 0 && h.deadline != 0 && now+h.tm.TTL-2*h.tm.Renew() >= h.deadline
}

// stop begins to stop the units.
func (h *Holder) stop(now Time, why string) []Action {
	if h.phase == Stopping {
		return nil
	}
	h.phase, h.killAt, h.killing, h.lapsed = Stopping, now+stopLimit*h.tm.TTL, false, false
	h.abandonAt = now + 2*stopLimit*h.tm.TTL
	return []Action{Demote{h.term, why}}
}

// stopLimit bounds a planned stop, in TTLs. It goes on renewing, so it may take longer than the
// lease, but not for ever. Units that survive being killed for as long again are abandoned.
const stopLimit = 5

// nextKill returns when to kill: shortly before the lease ends, or when a planned stop has
// taken too long. After the first time it repeats.
func (h *Holder) nextKill() Time {
	if h.killing || offDeadline {
		return h.killAt
	}
	return min(h.killAt, h.deadline-h.tm.KillBefore())
}

// stopped chooses the next phase after all units have stopped.
func (h *Holder) stopped(now Time) []Action {
	out := []Action{ClearLease{}}
	h.nextSend = now
	switch {
	case !h.fact.names(h.node, h.term):
		h.phase, h.deadline, h.stepDown = Standby, 0, nil
		if h.fact.names(h.node, h.fact.Term) {
			h.term, h.phase = h.fact.Term, Named
		}
	case h.stepDown != nil:
		// From here on this host does not run in this term again, even if the release is lost
		// on its way: it ignores acks in this phase.
		h.phase, h.deadline = Releasing, 0
	default:
		// The lease ran out, and no other host has the term. The same holder comes first: a new
		// ack starts the units again.
		h.phase, h.deadline = Named, 0
	}
	return out
}

// Wake returns when the machine next has something to do without an event.
func (h *Holder) Wake(now Time) Time {
	at := Forever
	if h.deadline != 0 && h.deadline != Forever && now+h.tm.TTL/6 >= h.deadline-h.tm.StopBefore() && !h.abandoned(now) {
		at = now + h.tm.TTL/24 // Watchdog allows only short pauses now, and the kernel fence may vanish
	}
	if h.fact.names(h.node, h.term) || h.phase == Releasing {
		at = min(at, h.nextSend)
	}
	switch {
	case h.deadline == 0 || h.deadline == Forever || h.phase == Stopping:
	case now < h.deadline-h.tm.StopBefore() || !h.waits(now):
		at = min(at, h.deadline-h.tm.StopBefore())
	case now < h.deadline:
		at = min(at, h.deadline)
	}
	if h.phase == Stopping {
		at = min(at, h.nextKill())
	}
	return at
}

// Watchdog returns how long PID 1 may wait for the next sign of life before it kills the agent
// and runs the fence. It is TTL/3 at most. Near the end of the lease it is shorter, so that an
// agent that hangs from now on is found in time to stop the units inside the lease (S5). The
// caller steps the machine at least every TTL/6, and at the moment at which a stop begins.
func (h *Holder) Watchdog(now Time) Time {
	d := h.tm.TTL / 3
	if h.deadline == 0 || h.deadline == Forever || h.Overdue(now) && h.waits(now) || h.abandoned(now) {
		return d
	}
	return max(h.tm.TTL/12, min(d, h.deadline-h.tm.StopBefore()-now+h.tm.TTL/12))
}

// Duty returns where this host stands, for its [Gate].
func (h *Holder) Duty() Duty {
	served := h.fact.names(h.node, h.term) && h.fact.ServedTerm == h.term
	return Duty{Term: h.term, Epoch: h.fact.Epoch, Until: h.deadline, FreshUntil: h.deadline - h.tm.Stale(), Runs: h.active, Leased: h.MayStart(), Lapsed: h.lapsed,
		Serves: served && h.phase == Master, Listed: served && len(h.fact.Confirming()) > 0}
}
