package lease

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
	listedTerm uint64 // the term for which the last ack has told of confirmers; 0 = it told of none
	answering  uint64 // the term of the last [Answering]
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
		h.term = was.Term
		h.deadline = was.Deadline
		h.phase = Named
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

// Serving reports whether the voters are to record that this host serves: its promotion has ended, or its API has a
// lasting write to answer already (L3).
func (h *Holder) Serving() bool {
	return h.phase == Master || (h.phase == Promoting && h.answering == h.term)
}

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

// mayOutlastLease reports whether the units may outlast the lease, because the kernel silences them (S5).
func (h *Holder) mayOutlastLease(now Time) bool {
	silenced := h.fenced || offFenced
	meansToRun := h.phase == Named || h.MayStart()
	return silenced && h.active && meansToRun && h.deadline != 0 && now-h.tm.Silent() < h.deadline
}

// hasFiniteLease reports whether there is a deadline, past or future.
func (h *Holder) hasFiniteLease() bool { return h.deadline != 0 && h.deadline != Forever }

// stopAt returns when the holder begins to stop, unless the lease is renewed (S5).
func (h *Holder) stopAt() Time { return h.deadline - h.tm.StopBefore() }

// unitsStarted reports whether the phase lies between the start of the units and the end of their stop.
func (h *Holder) unitsStarted() bool { return h.MayStart() || h.phase == Stopping }

// Step takes one event and returns the actions to carry out, in this order.
func (h *Holder) Step(now Time, ev Event) []Action {
	var out []Action
	switch e := ev.(type) {
	case Fact:
		out = h.onFact(now, e)
	case Acked:
		out = h.onAcked(now, e)
	case Pledged:
		out = h.onPledged(now, e)
	case Promoted:
		out = h.onPromoted(now, e)
	case Units:
		h.active = e.Active
		if !e.Active && h.phase == Stopping {
			out = h.stopped(now)
		}
	case NotRenewed:
		// A new arbiter refuses for a moment. A lease that is running out is asked for again
		// soon: the next regular renewal may be the last one.
		if e.Term == h.term && (h.deadline > now || h.mayOutlastLease(now)) && h.deadline != Forever {
			h.nextSend = min(h.nextSend, now+h.tm.TTL/24)
		}
	case NotedLate:
		out = h.onNotedLate(now, e)
	case Disk:
		h.diskFailed = e.Failed
		h.nextSend = now
		if h.killing {
			h.killAt = now
		}
	case Answering:
		h.answering = e.Term
		h.nextSend = now
	case ArbiterKnown:
		h.nextSend = now
	case StepDown:
		out = h.onStepDown(now, e)
	}
	out = append(out, h.enforce(now)...)
	return append(out, h.send(now)...)
}

// onPledged extends a lease that an arbiter has given to this process (S10).
func (h *Holder) onPledged(now Time, e Pledged) []Action {
	if !h.holds(e.Term) || h.deadline == 0 || h.ackedUntil == 0 {
		return nil
	}
	end := e.SentAt + h.tm.TTL
	h.ackedUntil = max(h.ackedUntil, end)
	return h.extend(now, end)
}

func (h *Holder) onPromoted(now Time, e Promoted) []Action {
	if h.phase != Promoting || e.Term != h.term {
		return nil
	}
	if e.Err != nil {
		h.stepDown = &StepDown{Term: h.term, Why: "promotion failed: " + e.Err.Error()}
		h.ordered = false
		return h.stop(now, h.stepDown.Why)
	}
	h.phase = Master
	h.nextSend = now // the voters record that it serves
	return nil
}

func (h *Holder) onNotedLate(now Time, e NotedLate) []Action {
	if !h.MayStart() || offDeadline {
		return nil
	}
	if h.mayOutlastLease(now) && !e.Failed {
		h.phase = Promoting
		return []Action{Promote{Term: h.term, Late: true}}
	}
	return h.stop(now, "the lease was renewed too late")
}

func (h *Holder) onStepDown(now Time, e StepDown) []Action {
	meansToRun := h.phase == Named || h.MayStart()
	if e.Term != h.term || !meansToRun {
		return nil
	}
	h.stepDown = &e
	h.ordered = !e.Automatic
	h.nextSend = now // A hears of the order even if the lease runs out before the release
	if h.phase == Named && !h.active {
		return h.stopped(now)
	}
	return h.stop(now, e.Why)
}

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
	h.listedTerm = 0
	if e.Listed {
		h.listedTerm = e.Term
	}
	return h.extend(now, end)
}

// extend moves the deadline to end. A host that had no valid lease starts the takeover (S4).
func (h *Holder) extend(now, end Time) []Action {
	// A process that has inherited the endless lease of a pause has to replicate what runs. Units that an operator
	// has stopped stay down.
	resumes := end == Forever && h.phase == Named && h.active
	nothingNew := end <= h.deadline && !resumes
	if nothingNew || end <= now {
		return nil
	}
	h.deadline = end
	out := []Action{SetLease{h.term, end}}
	if h.phase == Named && end-h.tm.StopBefore() > now {
		h.phase = Promoting
		h.active = true
		h.lapsed = false
		out = append(out, Promote{Term: h.term})
	}
	return out
}

// enforce begins to stop before the lease ends, unless the units may wait, and kills what does not stop (S1, S5).
// It runs after every event.
func (h *Holder) enforce(now Time) []Action {
	var out []Action
	if now >= h.stopAt() && !offDeadline {
		switch {
		case h.mayOutlastLease(now):
			if now >= h.deadline && h.MayStart() {
				h.phase = Named
				h.lapsed = true
				// The kernel is told again, since its timeouts do not count a suspend.
				out = []Action{SetLease{h.term, h.deadline}}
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
	if now < h.nextSend {
		return nil
	}
	if h.phase == Releasing && h.fact.Term == h.term {
		h.nextSend = now + h.tm.Renew()
		return []Action{Release{Term: h.term, Why: h.stepDown.Why, To: h.stepDown.To, Automatic: h.stepDown.Automatic}}
	}
	if !h.holds(h.term) {
		return nil
	}
	h.nextSend = now + h.tm.Renew()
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
	h.phase = Stopping
	h.killAt = now + stopLimit*h.tm.Patience()
	h.killing = false
	h.lapsed = false
	h.abandonAt = now + 2*stopLimit*h.tm.Patience()
	return []Action{Demote{h.term, why}}
}

// stopLimit bounds a planned stop, in units of [Timings.Patience]. It goes on renewing, so it may take longer than the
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
		h.phase = Standby
		h.deadline = 0
		h.stepDown = nil
		if h.fact.names(h.node, h.fact.Term) {
			h.term = h.fact.Term
			h.phase = Named
		}
	case h.stepDown != nil:
		// From here on this host does not run in this term again, even if the release is lost
		// on its way: it ignores acks in this phase.
		h.phase = Releasing
		h.deadline = 0
	default:
		// The lease ran out, and no other host has the term. The same holder comes first: a new
		// ack starts the units again.
		h.phase = Named
		h.deadline = 0
	}
	return out
}

// Wake returns when the machine next has something to do without an event.
func (h *Holder) Wake(now Time) Time {
	at := Forever
	if h.hasFiniteLease() && now+h.tm.TTL/6 >= h.stopAt() && !h.abandoned(now) {
		at = now + h.tm.TTL/24 // Watchdog allows only short pauses now, and the kernel fence may vanish
	}
	if h.fact.names(h.node, h.term) || h.phase == Releasing {
		at = min(at, h.nextSend)
	}
	switch {
	case !h.hasFiniteLease() || h.phase == Stopping:
	case now < h.stopAt() || !h.mayOutlastLease(now):
		at = min(at, h.stopAt())
	case now < h.deadline:
		at = min(at, h.deadline)
	}
	if h.phase == Stopping {
		at = min(at, h.nextKill())
	}
	return at
}

// Watchdog returns how long PID 1 may wait for the next sign of life before it kills the agent
// and runs the fence. It is Patience/3 at most. Near the end of a lease it is shorter, so that an
// agent that hangs from now on is found in time to stop the units inside the lease (S5). The
// caller steps the machine at least every TTL/6, and at the moment at which a stop begins.
func (h *Holder) Watchdog(now Time) Time {
	d := h.tm.Patience() / 3
	if !h.hasFiniteLease() {
		return d
	}
	kernelEnforces := h.Overdue(now) && h.mayOutlastLease(now)
	if kernelEnforces || h.abandoned(now) {
		return d
	}
	return max(h.tm.TTL/12, min(d, h.stopAt()-now+h.tm.TTL/12))
}

// Duty returns where this host stands, for its [Gate].
func (h *Holder) Duty() Duty {
	served := h.fact.names(h.node, h.term) && h.fact.ServedTerm == h.term
	// After a boot the voters may renew the lease of a host whose own state does not have the confirmers yet.
	toldOfConfirmers := h.listedTerm == h.term && h.fact.names(h.node, h.term)
	return Duty{
		Node:       h.node,
		Level:      h.fact.Tenure.Level,
		Term:       h.term,
		Epoch:      h.fact.Epoch,
		Until:      h.deadline,
		FreshUntil: h.deadline - h.tm.Stale(),
		Runs:       h.active,
		Leased:     h.MayStart(),
		Lapsed:     h.lapsed,
		Serves:     served && h.phase == Master,
		Recorded:   served,
		Listed:     toldOfConfirmers || (served && h.fact.set().listsOther(h.node)),
	}
}
