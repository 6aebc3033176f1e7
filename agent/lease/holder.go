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

// Lease is what the last [SetLease] has recorded. After a restart of the agent, the next Holder begins with it.
type Lease struct {
	Term     uint64
	Deadline Time
}

// Holder is the state machine of one candidate. When a term names this host, it renews the lease, starts the control
// plane, and stops the control plane before the lease ends.
type Holder struct {
	node    string
	timings Timings

	fact            Fact
	phase           Phase
	term            uint64 // the term that phase belongs to
	deadline        Time   // the end of the lease (S1); 0 = there is none; Forever in a pause
	ackedUntil      Time   // the end that the lease would have without a pause; 0 = this process has no ack yet
	listedTerm      uint64 // the term for which the last ack said that there are confirmers; 0 = it did not
	answeringTerm   uint64 // the term of the last [Answering]
	unitsActive     bool   // units may be running
	nextSend        Time   // when the next renewal or release is due
	killAt          Time   // in Stopping: when units that still run are killed
	killing         bool   // in Stopping: the first [Kill] was ordered
	abandonAt       Time   // in Stopping: when the lease is no longer renewed
	diskFailed      bool
	stepDown        *StepDown // the order to give the term back after stopping; nil = the holder keeps the term
	operatorOrdered bool      // an operator asked for stepDown, or is switching the host off
	inherited       bool      // the lease is that of an earlier process, with an end, and this one has no ack yet
	kernelFenced    bool      // see [Holder.SetFenced]
	lapsed          bool      // the lease has ended under this process, and the units wait for the next one
}

// NewHolder returns the Holder of the candidate node. previous is the lease that an earlier process has recorded since
// the boot, or zero. unitsActive means that control-plane units run.
func NewHolder(node string, timings Timings, previous Lease, unitsActive bool) *Holder {
	h := &Holder{node: node, timings: timings, unitsActive: unitsActive}
	if previous.Term != 0 && previous.Deadline > 0 {
		h.term = previous.Term
		h.deadline = previous.Deadline
		h.phase = Named
		h.fact = Fact{Term: previous.Term, Holder: node}
		h.inherited = previous.Deadline != Forever
	}
	return h
}

// Phase returns the current phase.
func (h *Holder) Phase() Phase { return h.phase }

// Term returns the term that the phase belongs to.
func (h *Holder) Term() uint64 { return h.term }

// Deadline returns the end of the lease; 0 = there is none.
func (h *Holder) Deadline() Time { return h.deadline }

// Fact returns the newest committed state that the Holder knows.
func (h *Holder) Fact() Fact { return h.fact }

// MayStart reports whether the phase lets something other than a takeover, such as Restart= or
// an operator, start the units now.
func (h *Holder) MayStart() bool { return h.phase == Promoting || h.phase == Master }

// Serving reports whether the voters are to record that this host serves: its promotion has ended, or its API already
// has a lasting write to answer, which waits for that record (L3).
func (h *Holder) Serving() bool {
	return h.phase == Master || (h.phase == Promoting && h.answeringTerm == h.term)
}

// Leaving returns why this host gives its term back at an operator's request, or "" if it does not.
func (h *Holder) Leaving() string {
	if h.stepDown == nil || !h.operatorOrdered {
		return ""
	}
	return h.stepDown.Why
}

// Active reports whether units may be running.
func (h *Holder) Active() bool { return h.unitsActive }

// Overdue reports whether less than half of the lease is left, because renewals have failed. From then on the caller
// has to keep [Holder.SetFenced] up to date.
func (h *Holder) Overdue(now Time) bool {
	return h.deadline != 0 && now >= h.deadline-h.timings.StaleAfter()
}

// SetFenced sets whether the caller has seen that the kernel will silence the whole API when the lease ends (S9). While
// [Holder.Overdue] is true, the caller checks that before each step.
func (h *Holder) SetFenced(inForce bool) { h.kernelFenced = inForce }

// mayOutlastLease reports whether the units may keep running after the end of the lease, and wait for the next renewal.
// They may for [Timings.SilentWait], if the kernel silences them (S5) and the holder is not stopping them.
func (h *Holder) mayOutlastLease(now Time) bool {
	silenced := h.kernelFenced || offKernelFenceCheck // off… is a test control
	meansToRun := h.phase == Named || h.MayStart()
	withinSilentWait := h.deadline != 0 && now-h.timings.SilentWait() < h.deadline
	return silenced && h.unitsActive && meansToRun && withinSilentWait
}

// hasFiniteLease reports whether there is a deadline, past or future.
func (h *Holder) hasFiniteLease() bool { return h.deadline != 0 && h.deadline != Forever }

// stopAt returns when the holder begins to stop, unless the lease is renewed (S5).
func (h *Holder) stopAt() Time { return h.deadline - h.timings.StopBefore() }

// unitsStarted reports whether the phase is Promoting, Master or Stopping, in which units that this process manages may
// run.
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
		h.unitsActive = e.Active
		if !e.Active && h.phase == Stopping {
			out = h.onUnitsStopped(now)
		}
	case NotRenewed:
		// A new arbiter refuses renewals for a moment. So retry soon while the lease is running out: the next regular
		// renewal may be the last chance.
		if e.Term == h.term && (h.deadline > now || h.mayOutlastLease(now)) && h.deadline != Forever {
			h.nextSend = min(h.nextSend, now+h.timings.TTL/24)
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
		h.answeringTerm = e.Term
		h.nextSend = now
	case ArbiterKnown:
		h.nextSend = now
	case StepDown:
		out = h.onStepDown(now, e)
	}
	out = append(out, h.enforceDeadline(now)...)
	return append(out, h.sendIfDue(now)...)
}

// onPledged extends the lease after a majority of the voters has pledged. Pledges only extend a lease that an arbiter
// has given to this process (S10).
func (h *Holder) onPledged(now Time, e Pledged) []Action {
	if !h.holdsTerm(e.Term) || h.deadline == 0 || h.ackedUntil == 0 {
		return nil
	}
	end := e.SentAt + h.timings.TTL
	h.ackedUntil = max(h.ackedUntil, end)
	return h.extendLease(now, end)
}

// onPromoted makes this host the master after a successful takeover. After a failed one it stops the units and gives
// the term back.
func (h *Holder) onPromoted(now Time, e Promoted) []Action {
	if h.phase != Promoting || e.Term != h.term {
		return nil
	}
	if e.Err != nil {
		h.stepDown = &StepDown{Term: h.term, Why: "promotion failed: " + e.Err.Error()}
		h.operatorOrdered = false
		return h.beginStop(now, h.stepDown.Why)
	}
	h.phase = Master
	h.nextSend = now // the next renewal has the voters record that this host serves
	return nil
}

// onNotedLate handles a lease file that was extended too late, so that the lease watch may be stopping the units. If
// the units may outlast the lease and the file is up to date now, it repeats the takeover. Otherwise it stops them.
func (h *Holder) onNotedLate(now Time, e NotedLate) []Action {
	if !h.MayStart() || offStopAtDeadline { // off… is a test control
		return nil
	}
	if h.mayOutlastLease(now) && !e.Failed {
		h.phase = Promoting
		return []Action{Promote{Term: h.term, Late: true}}
	}
	return h.beginStop(now, "the lease was renewed too late")
}

// onStepDown begins to stop the units, in order to give the term back afterwards.
func (h *Holder) onStepDown(now Time, e StepDown) []Action {
	meansToRun := h.phase == Named || h.MayStart()
	if e.Term != h.term || !meansToRun {
		return nil
	}
	h.stepDown = &e
	h.operatorOrdered = !e.Automatic
	h.nextSend = now // so the arbiter hears of the request even if the lease runs out before the release
	if h.phase == Named && !h.unitsActive {
		return h.onUnitsStopped(now)
	}
	return h.beginStop(now, e.Why)
}

// holdsTerm reports whether the committed state gives term to this host, and the host has not begun to release it.
func (h *Holder) holdsTerm(term uint64) bool {
	return h.fact.isHeldBy(h.node, term) && term == h.term && h.phase != Releasing && h.phase != Standby
}

// onAcked extends the lease, counted from the moment at which the renewal was sent (S1). In a pause the lease has no
// end. It also notes whether the ack says that the term has confirmers, for [Holder.Duty].
func (h *Holder) onAcked(now Time, e Acked) []Action {
	if !h.holdsTerm(e.Term) {
		return nil
	}
	end := e.SentAt + h.timings.TTL
	h.ackedUntil = max(h.ackedUntil, end)
	if h.fact.Pause == Paused && e.Epoch == h.fact.Epoch {
		end = Forever
	}
	h.inherited = false
	h.listedTerm = 0
	if e.Listed {
		h.listedTerm = e.Term
	}
	return h.extendLease(now, end)
}

// extendLease moves the deadline to end, if that is later. A host that had no valid lease starts the takeover (S4),
// provided that it would not have to stop again at once.
func (h *Holder) extendLease(now, end Time) []Action {
	// A process that has inherited the endless lease of a pause must still go through the takeover, in order to
	// replicate the control plane that runs. Units that an operator has stopped stay down.
	resumes := end == Forever && h.phase == Named && h.unitsActive
	nothingNew := end <= h.deadline && !resumes
	if nothingNew || end <= now {
		return nil
	}
	h.deadline = end
	out := []Action{SetLease{h.term, end}}
	if h.phase == Named && end-h.timings.StopBefore() > now {
		h.phase = Promoting
		h.unitsActive = true
		h.lapsed = false
		out = append(out, Promote{Term: h.term})
	}
	return out
}

// enforceDeadline runs after every event. It begins to stop the units before the lease ends, unless they may wait in
// silence, and kills units that do not stop in time (S1, S5).
func (h *Holder) enforceDeadline(now Time) []Action {
	var out []Action
	if now >= h.stopAt() && !offStopAtDeadline { // off… is a test control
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
			out = h.beginStop(now, "the lease was not renewed")
		}
	}
	if h.phase == Stopping && now >= h.nextKill() {
		h.killAt = now + h.timings.TTL/12 // the kill is repeated until the units are down
		if h.hasAbandonedLease(now) {
			h.killAt = now + h.timings.SilentWait()
		}
		h.killing = true
		out = append(out, Kill{h.term, "the units have not stopped in time"})
	}
	return out
}

// sendIfDue returns the next renewal when it is due. The holder renews as long as it has the term, even while it stops,
// because a planned stop may take longer than the lease. After a stop for a [StepDown] it sends the release instead.
func (h *Holder) sendIfDue(now Time) []Action {
	if now < h.nextSend {
		return nil
	}
	if h.phase == Releasing && h.fact.Term == h.term {
		h.nextSend = now + h.timings.RenewInterval()
		return []Action{Release{Term: h.term, Why: h.stepDown.Why, To: h.stepDown.To, Automatic: h.stepDown.Automatic}}
	}
	if !h.holdsTerm(h.term) {
		return nil
	}
	h.nextSend = now + h.timings.RenewInterval()
	if h.stopsRenewing(now) {
		return nil
	}
	if h.needsPledges(now) {
		return []Action{SendRenewal{h.term, h.fact.Epoch}, AskPledges{h.term}}
	}
	return []Action{SendRenewal{h.term, h.fact.Epoch}}
}

// needsPledges reports whether to ask the voters for pledges as well as the arbiter for a renewal (S10). That is so
// when two renewal intervals have passed without an extension of a lease that an arbiter has given to this process.
func (h *Holder) needsPledges(now Time) bool {
	hasAckedLease := h.ackedUntil != 0 && h.deadline != 0
	missedTwoRenewals := now+h.timings.TTL-2*h.timings.RenewInterval() >= h.deadline
	return h.fact.HasPledges() && hasAckedLease && missedTwoRenewals
}

// beginStop enters the phase Stopping and orders the units to stop, unless it has done so already.
func (h *Holder) beginStop(now Time, why string) []Action {
	if h.phase == Stopping {
		return nil
	}
	h.phase = Stopping
	h.killAt = now + stopLimit*h.timings.Patience()
	h.killing = false
	h.lapsed = false
	h.abandonAt = now + 2*stopLimit*h.timings.Patience()
	return []Action{Demote{h.term, why}}
}

// stopLimit is how long a planned stop may take before the units are killed, in units of [Timings.Patience]. The holder
// renews meanwhile, so the stop may take longer than the lease. If the units survive being killed for as long again,
// the holder stops renewing.
const stopLimit = 5

// nextKill returns when to kill the units that are stopping: shortly before the lease ends, or when a planned stop has
// taken too long. After the first kill it returns the time of the next repetition.
func (h *Holder) nextKill() Time {
	if h.killing || offStopAtDeadline { // off… is a test control
		return h.killAt
	}
	return min(h.killAt, h.deadline-h.timings.KillBefore())
}

// onUnitsStopped clears the lease, and chooses the next phase after all units have stopped.
func (h *Holder) onUnitsStopped(now Time) []Action {
	out := []Action{ClearLease{}}
	h.nextSend = now
	switch {
	case !h.fact.isHeldBy(h.node, h.term):
		h.phase = Standby
		h.deadline = 0
		h.stepDown = nil
		if h.fact.isHeldBy(h.node, h.fact.Term) { // this host has got a newer term meanwhile
			h.term = h.fact.Term
			h.phase = Named
		}
	case h.stepDown != nil:
		// From here on this host does not run in this term again, even if the release is lost
		// on its way: it ignores acks in this phase.
		h.phase = Releasing
		h.deadline = 0
	default:
		// The lease ran out, but the term still names this host. The next acknowledged renewal starts the units again.
		h.phase = Named
		h.deadline = 0
	}
	return out
}

// Wake returns when the Holder next needs a [Tick], if no other event comes first: to send a renewal or a release, to
// begin to stop, to notice the end of the lease, or to kill the units.
func (h *Holder) Wake(now Time) Time {
	at := Forever
	if h.hasFiniteLease() && now+h.timings.TTL/6 >= h.stopAt() && !h.hasAbandonedLease(now) {
		at = now + h.timings.TTL/24 // the stop is near: [Holder.Watchdog] is short, and the kernel fence may vanish
	}
	if h.fact.isHeldBy(h.node, h.term) || h.phase == Releasing {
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

// Watchdog returns how long systemd may wait for the next sign of life before it kills the agent and runs the fence.
// That is Patience/3 at most. Near the end of a lease it is shorter, so that an agent that hangs from now on is found
// in time to stop the units inside the lease (S5). The caller must call Step at least every TTL/6, and at the moment at
// which a stop begins.
func (h *Holder) Watchdog(now Time) Time {
	longest := h.timings.Patience() / 3
	if !h.hasFiniteLease() {
		return longest
	}
	kernelEnforces := h.Overdue(now) && h.mayOutlastLease(now)
	if kernelEnforces || h.hasAbandonedLease(now) {
		return longest
	}
	return max(h.timings.TTL/12, min(longest, h.stopAt()-now+h.timings.TTL/12))
}

// Duty returns the state of this host's mastership, for its [Gate].
func (h *Holder) Duty() Duty {
	served := h.fact.isHeldBy(h.node, h.term) && h.fact.ServedTerm == h.term
	// After a boot the voters may renew the lease of a host whose own state does not have the confirmers yet.
	toldOfConfirmers := h.listedTerm == h.term && h.fact.isHeldBy(h.node, h.term)
	return Duty{
		Node:       h.node,
		Term:       h.term,
		Epoch:      h.fact.Epoch,
		Until:      h.deadline,
		FreshUntil: h.deadline - h.timings.StaleAfter(),
		Runs:       h.unitsActive,
		Leased:     h.MayStart(),
		Lapsed:     h.lapsed,
		Serves:     served && h.phase == Master,
		Recorded:   served,
		Listed:     toldOfConfirmers || (served && h.fact.validConfirmers().hasHostOtherThan(h.node)),
	}
}
