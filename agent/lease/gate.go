package lease

import (
	"slices"
	"time"
)

const (
	// ConfirmWithin is how long an answer of the API waits for a standby before that standby is taken out of the
	// confirmer set.
	ConfirmWithin = time.Second
	// RejoinWithin is how long the answers wait after a restart of the agent for a standby to confirm again.
	RejoinWithin = 5 * time.Second
	// requestInterval is the time after which a request for a confirmer set is repeated. It is short because the API
	// may be blocked meanwhile.
	requestInterval = 200 * time.Millisecond
	// After a failure, a standby or the whole gate is not used for minCooldown. That time doubles with each failure up
	// to maxCooldown, and starts anew after cooldownResetAfter without one. Each failure blocks the API for a moment,
	// and costs the voters a write.
	minCooldown        = 2 * time.Second
	maxCooldown        = time.Minute
	cooldownResetAfter = 5 * time.Minute
)

// Gate is the state machine that decides when an answer of the API may leave the master: only when the hosts in the
// set of [Confirmers] have the writes that the answer may reveal (S7, and L1 to L3 in lasting.go). A firewall
// rule in the kernel holds the API's packets until the Gate lets them pass.
//
// This file handles the events and that rule, gate_set.go and gate_pace.go the hosts that the Gate waits for, and
// gate_pass.go the packets.
type Gate struct {
	duty       Duty
	now        Time    // of the last step
	leaseFresh bool    // now is before [Duty.FreshUntil]; from then on no standby is given up
	offers     []offer // the hosts that are willing to confirm, sorted by name and role

	awaited         []awaitedHost // the hosts whose confirmations the packets wait for
	held            []heldPacket  // oldest first
	visibleRevision int64         // the newest revision that a client may have seen
	// visibleLasting is at least the revision of every lasting write that a client may have seen, including those from
	// before the rule was in force. passedLasting is the newest lasting write that has passed this gate.
	visibleLasting, passedLasting int64

	// firstKeeperBy is when lasting writes stop waiting for the first keeper of this control plane (L3). It is Forever
	// until a lasting write is held, and 0 when there is no such wait.
	firstKeeperBy Time
	announced     bool // the gate has asked, by [Announce], for the term to be recorded as served

	rule     rule
	lastShut uint64   // the number of the last [Shut]
	shutAt   Time     // when that rule came into force
	cooldown cooldown // after the rule has broken

	lastID            uint64       // the ID of the last set that this gate has asked for
	committedID       uint64       // the ID of the committed set, as an arbiter last reported it
	hasCommittedSet   bool         // this gate has had a set committed since the control plane started
	confirmersUnknown bool         // the voters may have confirmers that this gate does not know, so nothing passes
	ruleInherited     bool         // the only sign of such confirmers is a rule that an earlier process has left
	requestedSets     []Confirmers // the sets that were asked for, and that may be or become committed
	nextRequestAt     Time         // when a request for a set is repeated

	// rejoinBy is when a gate whose set is unknown stops waiting for a standby to confirm again, and asks for a
	// confirmer set without one. It is Forever until the datastore can be read, and 0 when there is no such wait.
	rejoinBy Time
}

// rule is the state of the kernel's rule.
type rule int

const (
	ruleOpen     rule = iota // there is no rule, and packets leave freely
	ruleFound                // an earlier process left it, and nobody reads what it holds
	ruleShutting             // it is being put in force
	ruleShut                 // it holds the packets for this gate
	ruleBroken               // it may be there, and does not work
)

// cooldown is a pause after a failure, which grows with repeated failures.
type cooldown struct{ until, length Time }

// begin starts a pause that is twice as long as the last one, and at most longest.
func (c *cooldown) begin(now, longest Time) {
	if now > c.until+cooldownResetAfter {
		c.length = 0
	}
	c.length = min(max(minCooldown, 2*c.length), longest)
	c.until = now + c.length
}

// NewGate returns a Gate. ruleInherited means that an earlier process has left the kernel's rule in force, so that the
// voters may have confirmers that this gate does not know. The gate numbers the confirmer sets that it asks for from
// firstID+1; no other process may use these IDs.
func NewGate(ruleInherited bool, firstID uint64) *Gate {
	g := &Gate{lastID: firstID, confirmersUnknown: ruleInherited, ruleInherited: ruleInherited}
	if ruleInherited {
		g.rule = ruleFound
		g.rejoinBy = Forever
	}
	return g
}

// IsOpen reports whether the gate lets all packets leave, without a rule in the kernel.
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
		g.measurePace(now, e.Node, e.Revision)
		g.onOffered(now, entry{e.Confirmer, member}, e.Revision)
		g.onOffered(now, entry{e.Confirmer, keeper}, e.Revision)
	case Stored:
		g.onOffered(now, entry{e.Confirmer, storer}, e.Revision)
	case Withdrawn:
		g.onWithdrawn(e.Confirmer)
	case IsShut:
		g.onShut(now, e)
	case Held:
		g.onHeld(now, e)
	case Broken:
		if e.N == g.lastShut && g.rule != ruleOpen {
			g.rule = ruleBroken
			g.held = nil
			g.cooldown.begin(now, maxCooldown)
		}
	case Recorded:
		g.onRecorded(now, e)
	}
	return g.decide(now)
}

// onHeld queues the packets that the kernel holds, while the gate is shut. If nothing was written since the last entry
// of the queue, they join that entry, and share its waiting time.
func (g *Gate) onHeld(now Time, e Held) {
	if n := len(g.held); n > 0 && g.held[n-1].Revision == e.Revision {
		g.held[n-1].Held = e
	} else if g.rule == ruleShut {
		g.held = append(g.held, heldPacket{e, now})
	}
}

// onShut records that the kernel's rule is in force. Until now answers have left freely, so clients may have seen
// everything up to e.Revision. The time that each host has to confirm starts now.
func (g *Gate) onShut(now Time, e IsShut) {
	if e.N != g.lastShut || (g.rule != ruleShutting && g.rule != ruleShut) {
		return
	}
	g.rule = ruleShut
	g.shutAt = now
	g.visibleRevision = max(g.visibleRevision, e.Revision)
	g.visibleLasting = max(g.visibleLasting, e.Revision)
	g.rejoinBy = min(g.rejoinBy, now+RejoinWithin)
	for i := range g.awaited {
		g.awaited[i].since = now
	}
}

// forgetConfirmers stops waiting for any confirmer and drops the pending requests for a confirmer set, without telling
// the voters.
func (g *Gate) forgetConfirmers() {
	g.awaited = nil
	g.requestedSets = nil
}

// onDuty adopts the new state of this host's mastership. It resets the gate when the term changes or the control plane
// has stopped, and forgets the confirmers when a pause begins or ends. If the voters list confirmers that this gate
// does not know, as after a restart of the agent, it blocks all answers until that is settled.
func (g *Gate) onDuty(d Duty) (out []Action) {
	previous := g.duty
	g.duty = d
	newTerm := d.Term != previous.Term && previous.Term != 0
	if newTerm || !d.Runs {
		out = g.reset(newTerm)
	}
	starting := (newTerm || !previous.Runs) && !d.Serves
	if starting && g.rule == ruleOpen {
		g.firstKeeperBy = Forever // the first lasting write will wait for a standby (L3)
	}
	if d.Epoch != previous.Epoch {
		g.forgetConfirmers()
	}
	g.ruleInherited = g.ruleInherited && !d.Listed
	switch {
	case d.Until == Forever: // in a pause the master serves without a quorum
		g.forgetConfirmers()
		g.confirmersUnknown = false
	case d.Listed && !g.hasCommittedSet && len(g.requestedSets) == 0:
		g.confirmersUnknown = true
	}
	if g.confirmersUnknown && g.rule == ruleOpen {
		// Do not replace the confirmer set yet. It is still valid, and a failover needs it if this host does not get to
		// serve.
		g.rejoinBy = Forever
	}
	return out
}

// reset returns the gate to its initial state, after the control plane has stopped or (newTerm) its term is over. It
// forgets the confirmers, the held packets and what clients have seen. If the kernel's rule is installed, it returns
// the action that removes the rule and drops the held packets, which nobody has confirmed.
func (g *Gate) reset(newTerm bool) []Action {
	// The control plane may start again in the same term, and the voters keep its confirmers meanwhile. If those may
	// include a standby, remember that the gate no longer knows them, so that it passes nothing unconfirmed.
	g.confirmersUnknown = !newTerm && (g.confirmersUnknown || g.mayListStandby())
	g.forgetConfirmers()
	g.offers = nil
	g.held = nil
	g.visibleRevision = 0
	g.visibleLasting = 0
	g.passedLasting = 0
	g.announced = false
	g.hasCommittedSet = false
	g.rejoinBy = 0
	if g.rule == ruleOpen {
		return nil
	}
	g.rule = ruleOpen
	return []Action{Open{Stopped: true}}
}

// decide runs after every event. It drops hosts that are late, starts to wait for new ones, asks the voters for the
// resulting confirmer set, installs or removes the kernel's rule, and lets confirmed packets pass.
func (g *Gate) decide(now Time) (out []Action) {
	if !g.duty.Runs {
		return nil
	}
	g.leaseFresh = now < g.duty.FreshUntil
	if now >= g.assumeEmptySetAt() {
		g.confirmersUnknown = false
	}
	noStandbyExpected := g.inheritedSetIsEmpty() || (g.firstKeeperBy != 0 && g.rule == ruleShut && !g.duty.Expects)
	cannotProtect := !g.duty.Wanted || g.rule == ruleBroken
	// After a restart the gate waits for a standby to confirm again. End that wait if it has run out or is pointless.
	if now >= g.rejoinBy || !g.confirmersUnknown || cannotProtect || noStandbyExpected || offWaitForRejoin { // off… is a test control
		g.rejoinBy = 0
	}
	out = g.dropHosts(now)
	for _, o := range g.offers {
		if now >= g.joinAt(o) {
			g.awaited = append(g.awaited, awaitedHost{entry: o.entry, confirmed: o.revision, since: now})
		}
	}
	out = append(out, g.requestSet(now)...)
	out = append(out, g.updateRule(now)...)
	out = append(out, g.updateLastingWaits(now)...)
	return append(out, g.pass(now)...)
}

// inheritedSetIsEmpty reports whether the confirmer set of the previous agent process is known to have no standby: this
// process has found the kernel's rule in force, and the arbiter has since renewed its lease without mentioning
// confirmers.
func (g *Gate) inheritedSetIsEmpty() bool { return g.ruleInherited && g.duty.Leased }

// assumeEmptySetAt returns when a gate that has found the kernel's rule in force, but has been told of no confirmers,
// lets packets pass although the voters have not yet committed a confirmer set for it. It returns Forever for any other
// gate.
//
// Only a delayed request of the previous agent process could still add a standby, and after ConfirmWithin this gate's
// own request has displaced that one. Waiting for the commit could last for ever, because the voters may be unable to
// store anything.
func (g *Gate) assumeEmptySetAt() Time {
	if !g.confirmersUnknown || !g.inheritedSetIsEmpty() || !g.leaseFresh || g.rule != ruleShut {
		return Forever
	}
	return g.shutAt + ConfirmWithin
}

// waitsForOwnDisk reports whether the kernel's rule is needed even without a standby, so that lasting writes wait for
// this host's own disk (L1). That requires synchronous replication, no pause, and a rule that works. A new rule is
// installed for that only once the host has its lease and its datastore.
func (g *Gate) waitsForOwnDisk() bool {
	d := g.duty
	canProtect := d.Wanted && d.Until != Forever && g.rule != ruleBroken
	mayInstallRule := d.Leased && d.Installed
	return canProtect && (g.rule != ruleOpen || mayInstallRule)
}

// updateRule installs the kernel's rule when answers have to wait, and removes it when they need not.
func (g *Gate) updateRule(now Time) []Action {
	needed := len(g.awaited) > 0 || g.confirmersUnknown || (g.waitsForOwnDisk() && now >= g.cooldown.until)
	// The rule of an earlier process is taken over only with the lease, since the datastore is not read without it.
	canAdopt := g.rule == ruleFound && g.duty.Leased
	switch {
	case needed && (g.rule == ruleOpen || canAdopt):
		g.rule = ruleShutting
		g.lastShut++
		return []Action{Shut{g.lastShut}}
	case !needed && g.rule != ruleOpen:
		g.rule = ruleOpen
		g.held = nil
		// This host's own disk is not tracked without the rule. It is reported again after the next [IsShut].
		g.offers = slices.DeleteFunc(g.offers, func(o offer) bool { return o.role == storer && o.Node == g.duty.Node })
		return []Action{Open{}}
	}
	return nil
}

// Wake returns when the Gate next needs a [Tick], if no other event comes first: the earliest time at which a confirmer
// is late or may join, a request is repeated, or one of the gate's waits ends.
func (g *Gate) Wake() Time {
	at := Forever
	if !g.duty.Runs {
		return at
	}
	for i := range g.awaited {
		at = min(at, g.lateAt(&g.awaited[i]))
	}
	for _, o := range g.offers {
		at = min(at, g.joinAt(o))
	}
	if g.needsNewSet() {
		at = min(at, g.nextRequestAt)
	}
	if g.rejoinBy != 0 {
		at = min(at, g.rejoinBy)
	}
	if g.rule == ruleOpen && g.waitsForOwnDisk() {
		at = min(at, g.cooldown.until)
	}
	return min(at, g.assumeEmptySetAt(), g.nextPassAt())
}
