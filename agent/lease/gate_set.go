package lease

import (
	"cmp"
	"slices"
)

// role names one of the three lists of [Confirmers]. A standby usually has all roles, and loses each on its own.
type role int

const (
	member role = iota // confirms every write, in memory
	keeper             // confirms the lasting writes, in memory
	storer             // confirms the lasting writes, on its disk
)

// list returns the list for a role.
func (c *Confirmers) list(r role) *[]Confirmer {
	return [...]*[]Confirmer{member: &c.Members, keeper: &c.Keepers, storer: &c.Storers}[r]
}

// entry is a host in one role.
type entry struct {
	Confirmer
	role role
}

// offer is a host that is willing to confirm in one role, whether or not the gate waits for it.
type offer struct {
	entry
	revision int64 // the newest revision that it has; 0 = it cannot join the confirmer set now
	cooldown cooldown
	pace     pace // only for a member
}

// awaitedHost is a host whose confirmations, in one role, the packets wait for.
type awaitedHost struct {
	entry
	confirmed      int64 // the newest revision that it has confirmed
	since          Time  // its time to confirm counts from here at the earliest
	requested      bool  // it is in a set that was asked for, or in the committed set
	committed      bool  // it is in the committed set
	leaving        bool  // it is being taken out of the confirmer set
	missedRevision int64 // if it leaves only for being late: the revision that it must confirm to stay after all
	extended       bool  // it got more time since its last confirmation, because this process was not running
	gone           bool  // a keeper or storer that has withdrawn or fallen silent: it stays until a lasting write needs it
	waivedAt       Time  // for a storer that leaves: when packets stop waiting for it; 0 = never
}

// leaveForGood marks the host for removal from the confirmer set, even if it catches up meanwhile.
func (w *awaitedHost) leaveForGood() {
	w.leaving = true
	w.missedRevision = 0
}

// requiredRevision returns the revision that a host in this role has to confirm before a packet may pass: a member
// confirms every write, the other roles only the lasting ones.
func (e entry) requiredRevision(packet Held) int64 {
	if e.role == member {
		return packet.Revision
	}
	return packet.Lasting
}

// visibleRevisions returns the newest revisions that clients may have seen, in the form of a [Held].
func (g *Gate) visibleRevisions() Held {
	return Held{Revision: g.visibleRevision, Lasting: g.visibleLasting}
}

// Confirmers returns the standbys that have every acknowledged write, and are members of the committed set.
func (g *Gate) Confirmers() []string { return g.upToDateHosts(member) }

// Storers returns the hosts that have every lasting write on their disks, and are storers in the committed confirmer
// set.
func (g *Gate) Storers() []string { return g.upToDateHosts(storer) }

// upToDateHosts returns the hosts that have a role in the committed confirmer set, are not leaving it, and have
// confirmed all that clients may have seen. It returns none while the kernel's rule is not in force.
func (g *Gate) upToDateHosts(r role) (nodes []string) {
	for _, host := range g.awaited {
		if host.role == r && host.committed && !host.leaving && g.isCaughtUp(host) {
			nodes = append(nodes, host.Node)
		}
	}
	return nodes
}

// isCaughtUp reports whether a host has confirmed all that clients may have seen. That is known only while the kernel's
// rule is in force.
func (g *Gate) isCaughtUp(host awaitedHost) bool {
	return g.rule == ruleShut && host.confirmed >= host.requiredRevision(g.visibleRevisions())
}

// WaitsFor reports whether every answer of the API waits for the standby c.
func (g *Gate) WaitsFor(c Confirmer) bool { return g.findAwaited(entry{c, member}) != nil }

// WaitsForVoters reports whether the API is blocked until the voters commit a new confirmer set: the gate does not know
// the present one, or a standby that confirms in memory is being taken out of it.
func (g *Gate) WaitsForVoters() bool {
	return g.confirmersUnknown || slices.ContainsFunc(g.awaited, func(w awaitedHost) bool { return w.leaving && w.role != storer })
}

// mayListStandby reports whether the committed confirmer set has, or may get, a host other than this one.
func (g *Gate) mayListStandby() bool {
	return slices.ContainsFunc(g.awaited, func(w awaitedHost) bool { return w.Node != g.duty.Node }) ||
		slices.ContainsFunc(g.requestedSets, func(c Confirmers) bool { return c.hasHostOtherThan(g.duty.Node) })
}

func (g *Gate) findOffer(node string, r role) *offer {
	if i := slices.IndexFunc(g.offers, func(o offer) bool { return o.Node == node && o.role == r }); i >= 0 {
		return &g.offers[i]
	}
	return nil
}

func (g *Gate) findAwaited(e entry) *awaitedHost {
	if i := slices.IndexFunc(g.awaited, func(w awaitedHost) bool { return w.entry == e }); i >= 0 {
		return &g.awaited[i]
	}
	return nil
}

// onOffered records that a host has confirmed up to revision in one role, both in its offer and, if the gate waits for
// it, in its entry among the awaited hosts. A host that was being taken out of the confirmer set for being late stays
// if it has caught up. If the same name confirms with another Run, the awaited host has lost its data, and is taken
// out.
func (g *Gate) onOffered(now Time, e entry, revision int64) {
	if o := g.findOffer(e.Node, e.role); o != nil {
		o.entry = e
		o.revision = revision
	} else if len(g.offers) < maxHosts {
		g.offers = append(g.offers, offer{entry: e, revision: revision})
		slices.SortFunc(g.offers, func(x, y offer) int { return cmp.Or(cmp.Compare(x.Node, y.Node), cmp.Compare(x.role, y.role)) })
	}
	for i := range g.awaited {
		switch host := &g.awaited[i]; {
		case host.entry == e:
			host.gone = false
			host.extended = host.extended && revision <= host.confirmed
			host.confirmed = max(host.confirmed, revision)
			if host.missedRevision != 0 && host.confirmed >= host.missedRevision {
				host.leaving = false
				host.missedRevision = 0
				host.since = now
			}
		case host.Node == e.Node && host.role == e.role:
			host.leaveForGood()
		}
	}
}

// onWithdrawn handles a standby that has stopped confirming. It voids its offers, and begins to take it out of the list
// of those that confirm every write. The standby still has all lasting writes so far, so it stays in the other two
// lists until the next such write.
func (g *Gate) onWithdrawn(c Confirmer) {
	if o := g.findOffer(c.Node, member); o != nil && o.Run == c.Run {
		for i := range g.offers {
			if g.offers[i].Node == c.Node {
				g.offers[i].revision = 0
			}
		}
	}
	if w := g.findAwaited(entry{c, member}); w != nil {
		w.leaveForGood()
	}
	g.noteGone(c)
}

// noteGone marks a standby as gone in the two roles in which it confirms only lasting writes (keeper and storer). The
// next lasting write then has it removed at once, instead of waiting for its confirmation first.
func (g *Gate) noteGone(c Confirmer) {
	if g.findAwaited(entry{c, keeper}) == nil {
		return
	}
	for i, w := range g.awaited {
		if w.Node == c.Node && w.role != member {
			g.awaited[i].gone = true
		}
	}
}

// onRecorded handles an arbiter's report of the ID of the committed confirmer set, on which the next request has to be
// based. If this gate has asked for that set, it marks the hosts in it as committed, and drops its other requests. They
// can no longer succeed, because a request names the set that it replaces, and they name an older one.
func (g *Gate) onRecorded(now Time, e Recorded) {
	if e.Term != g.duty.Term || e.ID == g.committedID {
		return
	}
	g.committedID = e.ID
	g.nextRequestAt = now
	i := slices.IndexFunc(g.requestedSets, func(s Confirmers) bool { return s.ID == e.ID })
	if i < 0 {
		return
	}
	for k := range g.awaited {
		host := &g.awaited[k]
		host.committed = slices.Contains(*g.requestedSets[i].list(host.role), host.Confirmer)
		host.requested = host.committed
	}
	g.requestedSets = nil
	g.hasCommittedSet = true
	g.confirmersUnknown = false
	g.ruleInherited = false
}

// dropHosts marks the hosts that have to leave the confirmer set: those that are late or give way, and all of them if
// synchronous replication is switched off or the kernel's rule has broken. It stops waiting for a leaving host only when no
// committed or requested set includes it (S7), and renewals are not overdue.
func (g *Gate) dropHosts(now Time) (out []Action) {
	for i := range g.awaited {
		host := &g.awaited[i]
		switch overdue := now - g.lateAt(host); {
		case overdue > ConfirmWithin/4 && !host.extended && !host.gone:
			// This step itself comes late, so the delay may be this host's fault. The other host gets its time once more.
			host.since = now
			host.extended = true
		case overdue >= 0:
			out = append(out, g.dropLate(now, host)...)
		}
		if g.givesWay(host.entry) {
			host.leaveForGood()
		}
		host.leaving = host.leaving || !g.duty.Wanted || g.rule == ruleBroken
	}
	g.awaited = slices.DeleteFunc(g.awaited, func(host awaitedHost) bool {
		removed := !host.requested && g.leaseFresh
		return host.leaving && (removed || offWaitForRemoval) // off… is a test control
	})
	return out
}

// dropLate begins to take a host out of one list of the confirmer set, because it has not confirmed in time. Packets
// wait for a late disk (a storer) only for recordWithin longer. A host that is late in memory may still stay if it
// catches up. Unless that host was already known to be gone, dropLate returns a [Late] for it. Such a host, like a
// storer, then cannot join again until a cooldown has passed.
func (g *Gate) dropLate(now Time, host *awaitedHost) []Action {
	host.leaving = true
	hostOffer := g.findOffer(host.Node, host.role)
	hostOffer.revision = 0
	if host.role == storer {
		host.waivedAt = now + recordWithin
		hostOffer.cooldown.begin(now, maxStorerCooldown)
		return nil
	}
	host.missedRevision = host.requiredRevision(g.newestRevisions())
	if host.role == member {
		g.noteGone(host.Confirmer)
	}
	if host.gone {
		return nil
	}
	hostOffer.cooldown.begin(now, maxCooldown)
	return []Action{Late{host.Node}}
}

// newestRevisions returns the highest revisions among the packets that have passed or are held.
func (g *Gate) newestRevisions() Held {
	newest := g.visibleRevisions()
	if n := len(g.held); n > 0 {
		newest.Revision = max(newest.Revision, g.held[n-1].Revision)
		newest.Lasting = max(newest.Lasting, g.held[n-1].Lasting)
	}
	return newest
}

// lateAt returns when a host will have taken too long to confirm; Forever = nothing waits for it. A host that is known
// to be gone is late at once. A host that confirms on its disk (a storer) is late only with a write that another disk
// has.
func (g *Gate) lateAt(host *awaitedHost) Time {
	unconfirmed, since := g.oldestUnconfirmed(host)
	switch {
	case host.leaving || g.rule != ruleShut || unconfirmed == 0:
		return Forever
	case host.gone:
		return since
	case host.role != storer:
		return since + ConfirmWithin
	case g.storedRevision() >= unconfirmed:
		return since + StoreWithin
	}
	return Forever
}

// oldestUnconfirmed returns the oldest revision that a host still has to confirm, and since when the gate has waited
// for it. revision is 0 if the host has confirmed everything.
func (g *Gate) oldestUnconfirmed(host *awaitedHost) (revision int64, since Time) {
	if required := host.requiredRevision(g.visibleRevisions()); required > host.confirmed {
		return required, host.since
	}
	for _, packet := range g.held {
		if required := host.requiredRevision(packet.Held); required > host.confirmed {
			return required, max(packet.since, host.since)
		}
	}
	return 0, 0
}

// joinAt returns when the gate begins to wait for a host that offers to confirm: when the cooldowns after failures of
// the gate and of that host have ended. It returns Forever if the host is awaited already, does not follow the master,
// gives way, or its list is full, and while this host is no master that can protect its writes.
func (g *Gate) joinAt(o offer) Time {
	d := g.duty
	serves := d.Recorded && d.Leased && !g.confirmersUnknown
	rejoins := d.Leased && g.rejoinBy != 0
	canProtect := d.Wanted && d.Until != Forever && g.rule != ruleBroken
	if o.revision == 0 || !canProtect || (!serves && !rejoins) || g.givesWay(o.entry) {
		return Forever
	}
	listed := 0
	staying := 0
	for _, w := range g.awaited {
		switch {
		case w.role != o.role:
			continue
		case w.Node == o.Node:
			return Forever
		case !w.leaving:
			staying++
		}
		listed++
	}
	switch {
	case listed >= MaxConfirmers:
		return Forever
	case o.role == storer && staying == 0: // the only disk skips its cooldown: the voters must know one with the next writes
		return g.cooldown.until
	}
	return max(g.cooldown.until, o.cooldown.until)
}

// belongsInSet reports whether a host should be in the next confirmer set that the gate asks for. A host that is in the
// set stays unless it is leaving. A new host is added only when it has all that clients may have seen.
func (g *Gate) belongsInSet(host awaitedHost) bool {
	// A standby leaves the list for lasting writes (keepers) only after the voters have answered that it has left the
	// list for all writes (members). A master that can send but hears nothing acknowledges no write, and must not
	// disqualify its successor by removing it from both.
	asMember := g.findAwaited(entry{host.Confirmer, member})
	stillMember := asMember != nil && asMember.requested
	if host.role == keeper && host.requested && stillMember {
		return true
	}
	return !host.leaving && (host.requested || g.isCaughtUp(host))
}

// needsNewSet reports whether the gate should ask the voters for a new confirmer set: the committed one is unknown, a
// request is pending, or a host has to be added or removed.
//
// It does not ask while renewals are overdue or the control plane stops, nor after a restart until a standby confirms
// again or the wait for that (rejoinBy) has ended. Emptying the confirmer set then would leave writes unprotected just
// when a failover is likely.
func (g *Gate) needsNewSet() bool {
	hasRejoined := func(host awaitedHost) bool { return host.role == keeper && g.belongsInSet(host) }
	awaitsRejoin := g.rejoinBy != 0 && !slices.ContainsFunc(g.awaited, hasRejoined)
	if !g.duty.Leased || !g.leaseFresh || awaitsRejoin {
		return false
	}
	joinsOrLeaves := func(host awaitedHost) bool { return host.committed != g.belongsInSet(host) }
	return g.confirmersUnknown || len(g.requestedSets) > 0 || slices.ContainsFunc(g.awaited, joinsOrLeaves)
}

// requestSet asks the arbiter for a new confirmer set with the hosts that belong in it, if one is needed. It repeats a
// request for the same hosts every requestInterval, with the same ID.
func (g *Gate) requestSet(now Time) []Action {
	if !g.needsNewSet() {
		return nil
	}
	set := Confirmers{Epoch: g.duty.Epoch}
	for i, host := range g.awaited {
		if g.belongsInSet(host) {
			g.awaited[i].requested = true
			list := set.list(host.role)
			*list = append(*list, host.Confirmer)
			slices.SortFunc(*list, func(x, y Confirmer) int { return cmp.Compare(x.Node, y.Node) })
		}
	}
	i := slices.IndexFunc(g.requestedSets, set.hasSameHosts)
	switch {
	case i < 0:
		g.lastID++
		set.ID = g.lastID
		g.requestedSets = append(g.requestedSets, set)
	case now < g.nextRequestAt:
		return nil
	default:
		set = g.requestedSets[i]
	}
	g.nextRequestAt = now + requestInterval
	return []Action{AskConfirmers{g.duty.Term, g.committedID, set}}
}
