package lease

import (
	"slices"
	"time"
)

const (
	// ConfirmWithin is how long an answer of the API waits for a standby before that is taken out of the set.
	ConfirmWithin = time.Second
	// RejoinWithin is how long the answers wait after a restart of the agent for a standby to confirm again.
	RejoinWithin = 5 * time.Second
	// askAgain is the pause between two requests for a set. The API may stand still meanwhile.
	askAgain = 200 * time.Millisecond
	// After a failure a standby, or the whole gate, rests for restFirst. That doubles up to restLongest, unless
	// restForgotten has passed: each failure stops the API for a moment, and costs the voters a write.
	restFirst     = 2 * time.Second
	restLongest   = time.Minute
	restForgotten = 5 * time.Minute
)

// Gate is the state machine that decides when an answer of the API may leave the master (S7, and L1 to L3 in lasting.go).
// This file has its events and the kernel's rule, gate_set.go the hosts that it waits for, and gate_pass.go the packets.
type Gate struct {
	duty   Duty
	now    Time    // of the last step
	fresh  bool    // see [Duty.FreshUntil]; without that no standby is given up
	offers []offer // by name

	waits  []wait // the hosts without which nothing passes
	held   []held // oldest first
	passed int64  // the newest revision that a client may know of
	// lasting covers every lasting write that a client may know of. released is the newest that has passed this gate.
	lasting, released int64

	// firstBy is when lasting writes stop waiting for the first standby of this control plane (L3). It is Forever until
	// one is held, and 0 when there is no such wait.
	firstBy   Time
	announced bool // it has asked for the term to be recorded as served
	unstored  bool // see [Gate.Unstored]

	rule   rule
	shuts  uint64 // the number of the last [Shut]
	shutAt Time   // when that was in force
	rest   rest

	lastID uint64
	base   uint64       // the ID of the committed set, as an arbiter told it last
	owned  bool         // this machine has had a set committed since the control plane started
	unsure bool         // the voters may have confirmers that it does not know; nothing passes
	found  bool         // only the rule of an earlier process suggests that they have
	asked  []Confirmers // sets that may be committed, or become so
	askAt  Time

	// rejoinBy is when a gate that is unsure gives up waiting for a standby, and asks for a set without one.
	// It is Forever until the datastore is read, and 0 when there is no such wait.
	rejoinBy Time
}

// rule is the state of the kernel's rule.
type rule int

const (
	ruleOpen     rule = iota
	ruleFound         // an earlier process left it, and nobody reads what it holds
	ruleShutting      // it is being put in force
	ruleShut
	ruleBroken // it may be there, and does not work
)

// rest is the pause after a failure.
type rest struct{ until, lasts Time }

func (r *rest) begin(now, longest Time) {
	if now > r.until+restForgotten {
		r.lasts = 0
	}
	r.lasts = min(max(restFirst, 2*r.lasts), longest)
	r.until = now + r.lasts
}

// NewGate returns the machine. found tells that an earlier process has left the rule in force. The IDs of its sets
// follow firstID, and must be those of no other process.
func NewGate(found bool, firstID uint64) *Gate {
	g := &Gate{lastID: firstID, unsure: found, found: found}
	if found {
		g.rule = ruleFound
		g.rejoinBy = Forever
	}
	return g
}

// IsOpen reports whether no rule is wanted.
func (g *Gate) IsOpen() bool { return g.rule == ruleOpen }

// Step takes one event and returns the actions to carry out, in this order. The first event must be a [Duty].
func (g *Gate) Step(now Time, ev Event) []Action {
	g.now = now
	switch e := ev.(type) {
	case Duty:
		if out := g.onDuty(e); out != nil {
			return append(out, g.decide(now)...)
		}
	case Offered:
		g.onOffered(now, entry{e.Confirmer, member}, e.Revision)
		g.onOffered(now, entry{e.Confirmer, keeper}, e.Revision)
	case Stored:
		g.onOffered(now, entry{e.Confirmer, storer}, e.Revision)
	case Withdrawn:
		g.onWithdrawn(e.Confirmer)
	case IsShut:
		g.onShut(now, e)
	case Held:
		if n := len(g.held); n > 0 && g.held[n-1].Revision == e.Revision {
			g.held[n-1].Held = e
		} else if g.rule == ruleShut {
			g.held = append(g.held, held{e, now})
		}
	case Broken:
		if e.N == g.shuts && g.rule != ruleOpen {
			g.rule = ruleBroken
			g.held = nil
			g.rest.begin(now, restLongest)
		}
	case Recorded:
		g.onRecorded(now, e)
	}
	return g.decide(now)
}

func (g *Gate) onShut(now Time, e IsShut) {
	if e.N != g.shuts || (g.rule != ruleShutting && g.rule != ruleShut) {
		return
	}
	g.rule = ruleShut
	g.shutAt = now
	g.passed = max(g.passed, e.Revision)
	g.lasting = max(g.lasting, e.Revision)
	g.rejoinBy = min(g.rejoinBy, now+RejoinWithin)
	for i := range g.waits {
		g.waits[i].since = now
	}
}

// forget drops the set without asking the voters.
func (g *Gate) forget() {
	g.waits = nil
	g.asked = nil
}

func (g *Gate) onDuty(d Duty) (out []Action) {
	was := g.duty
	g.duty = d
	newTerm := d.Term != was.Term && was.Term != 0
	if newTerm || !d.Runs {
		out = g.reset(newTerm)
	}
	if (newTerm || !was.Runs) && g.rule == ruleOpen && !d.Serves {
		g.firstBy = Forever
	}
	if d.Epoch != was.Epoch {
		g.forget()
	}
	if d.Level > was.Level { // release 8, as the arbiter, has recorded only the members
		for i, w := range g.waits {
			g.waits[i].listed = w.listed && w.role == member
		}
	}
	g.found = g.found && !d.Listed
	switch {
	case d.Until == Forever: // in a pause the master serves without a quorum
		g.forget()
		g.unsure = false
	case d.Listed && !g.owned && len(g.asked) == 0:
		g.unsure = true
	}
	if g.unsure && g.rule == ruleOpen { // the set still holds, and may be needed if this host does not get to serve
		g.rejoinBy = Forever
	}
	return out
}

// reset forgets a control plane that has stopped.
func (g *Gate) reset(newTerm bool) []Action {
	// The set outlives the control plane, which may start again in the same term.
	g.unsure = !newTerm && (g.unsure || g.mayListStandby())
	g.forget()
	g.offers = nil
	g.held = nil
	g.passed = 0
	g.lasting = 0
	g.released = 0
	g.announced = false
	g.unstored = false
	g.owned = false
	g.rejoinBy = 0
	if g.rule == ruleOpen {
		return nil
	}
	g.rule = ruleOpen
	return []Action{Open{Stopped: true}}
}

// decide runs after every event.
func (g *Gate) decide(now Time) (out []Action) {
	if !g.duty.Runs {
		return nil
	}
	g.fresh = now < g.duty.FreshUntil
	if now >= g.trustAt() {
		g.unsure = false
	}
	nobodyComes := g.listsNobody() || (g.firstBy != 0 && g.rule == ruleShut && !g.duty.Expects)
	if now >= g.rejoinBy || !g.unsure || !g.duty.Wanted || g.rule == ruleBroken || nobodyComes || offRejoin {
		g.rejoinBy = 0
	}
	out = g.dropHosts(now)
	for _, o := range g.offers {
		if now >= g.joinAt(o) {
			g.waits = append(g.waits, wait{entry: o.entry, confirmed: o.revision, since: now})
		}
	}
	out = append(out, g.ask(now)...)
	out = append(out, g.updateRule(now)...)
	out = append(out, g.watchLasting(now)...)
	return append(out, g.pass(now)...)
}

// listsNobody reports whether this process has found the rule, and the arbiter has since told of no standby in the set.
func (g *Gate) listsNobody() bool { return g.found && g.duty.Leased }

// trustAt returns when such a process stops waiting for its first set. Only a late request of the earlier process could
// still add a standby, and its own has displaced that by then. The voters may be unable to store any.
func (g *Gate) trustAt() Time {
	if !g.unsure || !g.listsNobody() || !g.fresh || g.rule != ruleShut {
		return Forever
	}
	return g.shutAt + ConfirmWithin
}

// guards reports whether the rule is wanted even without a standby: lasting writes wait for this host's own disk.
func (g *Gate) guards() bool {
	d := g.duty
	return d.Wanted && d.Until != Forever && g.rule != ruleBroken && (g.rule != ruleOpen || (d.Leased && d.Installed))
}

// updateRule keeps the kernel's rule in force just while answers have to wait.
func (g *Gate) updateRule(now Time) []Action {
	needed := len(g.waits) > 0 || g.unsure || (g.guards() && now >= g.rest.until)
	canAdopt := g.rule == ruleFound && g.duty.Leased // before that the datastore is not read
	switch {
	case needed && (g.rule == ruleOpen || canAdopt):
		g.rule = ruleShutting
		g.shuts++
		return []Action{Shut{g.shuts}}
	case !needed && g.rule != ruleOpen:
		g.rule = ruleOpen
		g.held = nil
		g.unstored = false
		// What the disks have is known again after the next [IsShut].
		g.offers = slices.DeleteFunc(g.offers, func(o offer) bool { return o.role == storer && o.Node == g.duty.Node })
		return []Action{Open{}}
	}
	return nil
}

// Wake returns when the machine next has something to do without an event.
func (g *Gate) Wake() Time {
	at := Forever
	if !g.duty.Runs {
		return at
	}
	for i := range g.waits {
		at = min(at, g.lateAt(&g.waits[i]))
	}
	for _, o := range g.offers {
		at = min(at, g.joinAt(o))
	}
	if g.mustAsk() {
		at = min(at, g.askAt)
	}
	if g.rejoinBy != 0 {
		at = min(at, g.rejoinBy)
	}
	if g.rule == ruleOpen && g.guards() {
		at = min(at, g.rest.until)
	}
	return min(at, g.trustAt(), g.passAt())
}
