package lease

import (
	"cmp"
	"math"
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

// Gate is the state machine that decides when an answer of the API may leave the master (S7).
type Gate struct {
	duty   Duty
	fresh  bool    // see [Duty.FreshUntil]; without that no standby is given up
	offers []offer // by name

	waits  []wait // the standbys without which nothing passes
	held   []held // oldest first
	passed int64  // the newest revision that a client may know of

	rule  rule
	shuts uint64 // the number of the last [Shut]
	rest  rest

	lastID uint64
	base   uint64       // the ID of the committed set, as an arbiter told it last
	owned  bool         // this machine has had a set committed since the control plane started
	unsure bool         // the voters may have confirmers that it does not know; nothing passes
	asked  []Confirmers // sets that may be committed, or become so
	askAt  Time

	// rejoinBy is when a process that has found the rule gives up waiting for a standby, and asks for an empty
	// set. It is Forever until the rule is read, and 0 when there is no such wait.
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

// offer is a standby that is known to the gate.
type offer struct {
	Offered // Revision 0 = it cannot join now
	rest    rest
}

// wait is a standby that the gate waits for.
type wait struct {
	Confirmer
	confirmed int64
	since     Time
	asked     bool // it is in a set that may be committed
	listed    bool // it is in the committed set
	leaving   bool
	missed    int64 // if it leaves only for being late: the revision with which it may stay after all
	excused   bool  // it has got more time since its last confirmation, because this process stood still
}

// leaveForGood takes the standby out of the set, whatever it still confirms.
func (w *wait) leaveForGood() {
	w.leaving = true
	w.missed = 0
}

type held struct {
	Held
	since Time
}

// rest is the pause after a failure.
type rest struct{ until, lasts Time }

func (r *rest) begin(now Time) {
	if now > r.until+restForgotten {
		r.lasts = 0
	}
	r.lasts = min(max(restFirst, 2*r.lasts), restLongest)
	r.until = now + r.lasts
}

// NewGate returns the machine. found tells that an earlier process has left the rule in force. The IDs of its sets
// follow firstID, and must be those of no other process.
func NewGate(found bool, firstID uint64) *Gate {
	g := &Gate{lastID: firstID, unsure: found}
	if found {
		g.rule = ruleFound
		g.rejoinBy = Forever
	}
	return g
}

// Confirmers returns the standbys that have every acknowledged write, and that the voters know as such.
func (g *Gate) Confirmers() (nodes []string) {
	for _, w := range g.waits {
		if g.rule == ruleShut && w.listed && !w.leaving && w.confirmed >= g.passed {
			nodes = append(nodes, w.Node)
		}
	}
	return nodes
}

// WaitsFor reports whether answers wait for a standby.
func (g *Gate) WaitsFor(c Confirmer) bool { return g.findWait(c) != nil }

// Stands reports whether answers wait for the voters.
func (g *Gate) Stands() bool {
	return g.unsure || slices.ContainsFunc(g.waits, func(w wait) bool { return w.leaving })
}

// IsOpen reports whether no rule is wanted.
func (g *Gate) IsOpen() bool { return g.rule == ruleOpen }

// Step takes one event and returns the actions to carry out, in this order. The first event must be a [Duty].
func (g *Gate) Step(now Time, ev Event) []Action {
	switch e := ev.(type) {
	case Duty:
		if out := g.onDuty(e); out != nil {
			return append(out, g.decide(now)...)
		}
	case Offered:
		g.onOffered(now, e)
	case Withdrawn:
		if o := g.findOffer(e.Node); o != nil && o.Run == e.Run {
			o.Revision = 0
		}
		if w := g.findWait(e.Confirmer); w != nil {
			w.leaveForGood()
		}
	case IsShut:
		if e.N == g.shuts && (g.rule == ruleShutting || g.rule == ruleShut) {
			g.rule = ruleShut
			g.passed = max(g.passed, e.Revision)
			g.rejoinBy = min(g.rejoinBy, now+RejoinWithin)
			for i := range g.waits {
				g.waits[i].since = now
			}
		}
	case Held:
		if n := len(g.held); n > 0 && g.held[n-1].Revision == e.Revision {
			g.held[n-1].Packet = e.Packet
		} else if g.rule == ruleShut {
			g.held = append(g.held, held{e, now})
		}
	case Broken:
		if e.N == g.shuts && g.rule != ruleOpen {
			g.rule = ruleBroken
			g.held = nil
			g.rest.begin(now)
		}
	case Recorded:
		g.onRecorded(now, e)
	case NotKept:
		g.forget()
		g.owned = true
		g.unsure = false
		g.rest.begin(now)
	}
	return g.decide(now)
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
		// The set outlives the control plane, which may start again in the same term.
		g.unsure = !newTerm && (g.unsure || len(g.waits) > 0 || len(g.asked) > 0)
		g.forget()
		g.offers = nil
		g.held = nil
		g.passed = 0
		g.owned = false
		g.rejoinBy = 0
		if g.rule != ruleOpen {
			g.rule = ruleOpen
			out = []Action{Open{Stopped: true}}
		}
	}
	if d.Epoch != was.Epoch {
		g.forget()
	}
	switch {
	case d.Until == Forever: // in a pause the master serves without a quorum
		g.forget()
		g.unsure = false
	case d.Listed && !g.owned && len(g.asked) == 0:
		g.unsure = true
	}
	return out
}

func (g *Gate) findOffer(node string) *offer {
	if i := slices.IndexFunc(g.offers, func(o offer) bool { return o.Node == node }); i >= 0 {
		return &g.offers[i]
	}
	return nil
}

func (g *Gate) findWait(c Confirmer) *wait {
	if i := slices.IndexFunc(g.waits, func(w wait) bool { return w.Confirmer == c }); i >= 0 {
		return &g.waits[i]
	}
	return nil
}

func (g *Gate) onOffered(now Time, e Offered) {
	if o := g.findOffer(e.Node); o != nil {
		o.Offered = e
	} else if len(g.offers) < maxHosts {
		g.offers = append(g.offers, offer{Offered: e})
		slices.SortFunc(g.offers, func(x, y offer) int { return cmp.Compare(x.Node, y.Node) })
	}
	for i := range g.waits {
		switch w := &g.waits[i]; {
		case w.Confirmer == e.Confirmer:
			w.excused = w.excused && e.Revision <= w.confirmed
			w.confirmed = max(w.confirmed, e.Revision)
			if w.missed != 0 && w.confirmed >= w.missed {
				w.leaving = false
				w.missed = 0
				w.since = now
			}
		case w.Node == e.Node:
			w.leaveForGood()
		}
	}
}

// onRecorded takes the answer of an arbiter. A set that was asked for and is committed is the newest: each
// request names the set that it replaces, and none has named this one yet. So all other requests are void.
func (g *Gate) onRecorded(now Time, e Recorded) {
	if e.Term != g.duty.Term || e.ID == g.base {
		return
	}
	g.base = e.ID
	g.askAt = now
	i := slices.IndexFunc(g.asked, func(s Confirmers) bool { return s.ID == e.ID })
	if i < 0 {
		return
	}
	for k := range g.waits {
		w := &g.waits[k]
		w.listed = slices.Contains(g.asked[i].Members, w.Confirmer)
		w.asked = w.listed
	}
	g.asked = nil
	g.owned = true
	g.unsure = false
}

// decide runs after every event.
func (g *Gate) decide(now Time) (out []Action) {
	if !g.duty.Runs {
		return nil
	}
	g.fresh = now < g.duty.FreshUntil
	if now >= g.rejoinBy || !g.unsure || !g.duty.Wanted || g.rule == ruleBroken || offRejoin {
		g.rejoinBy = 0
	}
	out = g.dropStandbys(now)
	for _, o := range g.offers {
		if now >= g.joinAt(o) {
			g.waits = append(g.waits, wait{Confirmer: o.Confirmer, confirmed: o.Revision, since: now})
		}
	}
	out = append(out, g.ask(now)...)
	out = append(out, g.updateRule()...)
	return append(out, g.pass(now)...)
}

// dropStandbys marks the standbys that have to leave, and stops waiting for those that no set may include (S7).
func (g *Gate) dropStandbys(now Time) (out []Action) {
	for i := range g.waits {
		w := &g.waits[i]
		switch overdue := now - g.lateAt(w); {
		case overdue > ConfirmWithin/4 && !w.excused: // the tick itself is late, so the fault may be this host's
			w.since = now
			w.excused = true
		case overdue >= 0:
			out = append(out, Late{w.Node})
			o := g.findOffer(w.Node)
			o.Revision = 0
			w.leaving = true
			w.missed = g.newestRevision()
			o.rest.begin(now)
		}
		w.leaving = w.leaving || !g.duty.Wanted || g.rule == ruleBroken
	}
	g.waits = slices.DeleteFunc(g.waits, func(w wait) bool {
		removed := !w.asked && g.fresh
		return w.leaving && (removed || offRemoval)
	})
	return out
}

// updateRule keeps the kernel's rule in force just while answers have to wait.
func (g *Gate) updateRule() []Action {
	needed := len(g.waits) > 0 || g.unsure
	canAdopt := g.rule == ruleFound && g.duty.Leased // before that the datastore is not read
	switch {
	case needed && (g.rule == ruleOpen || canAdopt):
		g.rule = ruleShutting
		g.shuts++
		return []Action{Shut{g.shuts}}
	case !needed && g.rule != ruleOpen:
		g.rule = ruleOpen
		g.held = nil
		return []Action{Open{}}
	}
	return nil
}

// newestRevision returns the highest revision that has passed or waits.
func (g *Gate) newestRevision() int64 {
	if len(g.held) == 0 {
		return g.passed
	}
	return max(g.passed, g.held[len(g.held)-1].Revision)
}

// lateAt returns when a standby has been waited for too long.
func (g *Gate) lateAt(w *wait) Time {
	if w.leaving || g.rule != ruleShut {
		return Forever
	}
	if w.confirmed < g.passed {
		return w.since + ConfirmWithin
	}
	for _, h := range g.held {
		if h.Revision > w.confirmed {
			return max(h.since, w.since) + ConfirmWithin
		}
	}
	return Forever
}

// joinAt returns when the gate begins to wait for a standby that offers it.
func (g *Gate) joinAt(o offer) Time {
	d := g.duty
	serves := d.Serves && !g.unsure
	rejoins := d.Leased && g.rejoinBy != 0
	works := d.Wanted && d.Until != Forever && g.rule != ruleBroken
	admits := (serves || rejoins) && works && len(g.waits) < MaxConfirmers
	hasJoined := slices.ContainsFunc(g.waits, func(w wait) bool { return w.Node == o.Node })
	if o.Revision == 0 || !admits || hasJoined {
		return Forever
	}
	return max(g.rest.until, o.rest.until)
}

// belongs reports whether a standby should be in the set. One that joins is waited for first, and recorded when it
// has all that clients may know of.
func (g *Gate) belongs(w wait) bool {
	caughtUp := g.rule == ruleShut && w.confirmed >= g.passed
	return !w.leaving && (w.asked || caughtUp)
}

// mustAsk reports whether the committed set may be another than it should be. The set stays while renewals are
// overdue or the control plane stops, and after a restart it is replaced in one step: writes would be unprotected
// just when a failover is likely.
func (g *Gate) mustAsk() bool {
	awaitsRejoin := g.rejoinBy != 0 && !slices.ContainsFunc(g.waits, g.belongs)
	if !g.duty.Leased || !g.fresh || awaitsRejoin {
		return false
	}
	return g.unsure || len(g.asked) > 0 || slices.ContainsFunc(g.waits, func(w wait) bool { return w.listed != g.belongs(w) })
}

func (g *Gate) ask(now Time) []Action {
	if !g.mustAsk() {
		return nil
	}
	set := Confirmers{Epoch: g.duty.Epoch}
	for i, w := range g.waits {
		if g.belongs(w) {
			g.waits[i].asked = true
			set.Members = append(set.Members, w.Confirmer)
		}
	}
	slices.SortFunc(set.Members, func(x, y Confirmer) int { return cmp.Compare(x.Node, y.Node) })
	i := slices.IndexFunc(g.asked, func(s Confirmers) bool { return slices.Equal(s.Members, set.Members) })
	switch {
	case i < 0:
		g.lastID++
		set.ID = g.lastID
		g.asked = append(g.asked, set)
	case now < g.askAt:
		return nil
	default:
		set = g.asked[i]
	}
	g.askAt = now + askAgain
	return []Action{AskConfirmers{g.duty.Term, g.base, set}}
}

// pass lets the packets go whose revision all standbys have confirmed. It does not without the lease, which
// silences a host that was frozen.
func (g *Gate) pass(now Time) []Action {
	least := int64(math.MaxInt64)
	for _, w := range g.waits {
		least = min(least, w.confirmed)
	}
	n := 0
	for n < len(g.held) && g.held[n].Revision <= least {
		n++
	}
	if n == 0 || g.unsure || now >= g.duty.Until {
		return nil
	}
	last := g.held[n-1]
	g.held = slices.Delete(g.held, 0, n)
	g.passed = max(g.passed, last.Revision)
	return []Action{Pass{last.Packet}}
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
	return at
}
