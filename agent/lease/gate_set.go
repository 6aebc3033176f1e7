package lease

import (
	"cmp"
	"slices"
)

// role names one of the three lists of [Confirmers]. A standby usually has all roles, and loses each on its own.
type role int

const (
	member role = iota
	keeper
	storer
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

// offer is a host that the gate could wait for.
type offer struct {
	entry
	revision int64 // 0 = it cannot join now
	rest     rest
}

// wait is a host that the gate waits for.
type wait struct {
	entry
	confirmed int64
	since     Time
	asked     bool // it is in a set that may be committed
	listed    bool // it is in the committed set
	leaving   bool
	missed    int64 // if it leaves only for being late: the revision with which it may stay after all
	excused   bool  // it has got more time since its last confirmation, because this process stood still
	gone      bool  // a keeper or storer that has withdrawn or fallen silent: it stays until a lasting write needs it
	waivedAt  Time  // from then on nothing waits for a storer that leaves; 0 = never
}

// leaveForGood takes the host out of the set, whatever it still confirms.
func (w *wait) leaveForGood() {
	w.leaving = true
	w.missed = 0
}

// needs returns the revision that a host has to confirm for a packet.
func (e entry) needs(h Held) int64 {
	if e.role == member {
		return h.Revision
	}
	return h.Lasting
}

// known returns what clients may know of, as if it were a packet.
func (g *Gate) known() Held { return Held{Revision: g.passed, Lasting: g.lasting} }

// Confirmers returns the standbys that have every acknowledged write, and that the voters know as such.
func (g *Gate) Confirmers() []string { return g.listed(member) }

// Storers returns the hosts that have every lasting write on their disks, and that the voters know as such.
func (g *Gate) Storers() []string { return g.listed(storer) }

func (g *Gate) listed(r role) (nodes []string) {
	for _, w := range g.waits {
		if g.rule == ruleShut && w.role == r && w.listed && !w.leaving && w.confirmed >= w.needs(g.known()) {
			nodes = append(nodes, w.Node)
		}
	}
	return nodes
}

// WaitsFor reports whether all answers wait for a standby.
func (g *Gate) WaitsFor(c Confirmer) bool { return g.findWait(entry{c, member}) != nil }

// Stands reports whether answers wait for the voters.
func (g *Gate) Stands() bool {
	return g.unsure || slices.ContainsFunc(g.waits, func(w wait) bool { return w.leaving && w.role != storer })
}

// mayListStandby reports whether a set with another host may be committed.
func (g *Gate) mayListStandby() bool {
	return slices.ContainsFunc(g.waits, func(w wait) bool { return w.Node != g.duty.Node }) ||
		slices.ContainsFunc(g.asked, func(c Confirmers) bool { return c.listsOther(g.duty.Node) })
}

func (g *Gate) findOffer(node string, r role) *offer {
	if i := slices.IndexFunc(g.offers, func(o offer) bool { return o.Node == node && o.role == r }); i >= 0 {
		return &g.offers[i]
	}
	return nil
}

func (g *Gate) findWait(e entry) *wait {
	if i := slices.IndexFunc(g.waits, func(w wait) bool { return w.entry == e }); i >= 0 {
		return &g.waits[i]
	}
	return nil
}

func (g *Gate) onOffered(now Time, e entry, revision int64) {
	if o := g.findOffer(e.Node, e.role); o != nil {
		o.entry = e
		o.revision = revision
	} else if len(g.offers) < maxHosts {
		g.offers = append(g.offers, offer{entry: e, revision: revision})
		slices.SortFunc(g.offers, func(x, y offer) int { return cmp.Or(cmp.Compare(x.Node, y.Node), cmp.Compare(x.role, y.role)) })
	}
	for i := range g.waits {
		switch w := &g.waits[i]; {
		case w.entry == e:
			w.gone = false
			w.excused = w.excused && revision <= w.confirmed
			w.confirmed = max(w.confirmed, revision)
			if w.missed != 0 && w.confirmed >= w.missed {
				w.leaving = false
				w.missed = 0
				w.since = now
			}
		case w.Node == e.Node && w.role == e.role:
			w.leaveForGood()
		}
	}
}

func (g *Gate) onWithdrawn(c Confirmer) {
	if o := g.findOffer(c.Node, member); o != nil && o.Run == c.Run {
		for i := range g.offers {
			if g.offers[i].Node == c.Node {
				g.offers[i].revision = 0
			}
		}
	}
	if w := g.findWait(entry{c, member}); w != nil {
		w.leaveForGood()
	}
	g.noteGone(c)
}

// noteGone spares the next lasting write the wait for a standby that is not there.
func (g *Gate) noteGone(c Confirmer) {
	if g.findWait(entry{c, keeper}) == nil {
		return
	}
	for i, w := range g.waits {
		if w.Node == c.Node && w.role != member {
			g.waits[i].gone = true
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
		w.listed = slices.Contains(*g.asked[i].list(w.role), w.Confirmer)
		w.asked = w.listed
	}
	g.asked = nil
	g.owned = true
	g.unsure = false
	g.found = false
}

// dropHosts marks the hosts that have to leave, and stops waiting for those that no set may include (S7).
func (g *Gate) dropHosts(now Time) (out []Action) {
	for i := range g.waits {
		w := &g.waits[i]
		switch overdue := now - g.lateAt(w); {
		case overdue > ConfirmWithin/4 && !w.excused && !w.gone: // the tick itself is late, so the fault may be this host's
			w.since = now
			w.excused = true
		case overdue >= 0:
			out = append(out, g.dropLate(now, w)...)
		}
		w.leaving = w.leaving || !g.duty.Wanted || g.rule == ruleBroken
	}
	g.waits = slices.DeleteFunc(g.waits, func(w wait) bool {
		removed := !w.asked && g.fresh
		return w.leaving && (removed || offRemoval)
	})
	return out
}

// dropLate begins to take a host out of a list because it has not confirmed in time.
func (g *Gate) dropLate(now Time, w *wait) []Action {
	w.leaving = true
	o := g.findOffer(w.Node, w.role)
	o.revision = 0
	if w.role == storer {
		w.waivedAt = now + recordWithin
		o.rest.begin(now, storerRest)
		return nil
	}
	w.missed = w.needs(g.newest())
	if w.role == member {
		g.noteGone(w.Confirmer)
	}
	if w.gone {
		return nil
	}
	o.rest.begin(now, restLongest)
	return []Action{Late{w.Node}}
}

// newest returns the highest revisions that have passed or wait.
func (g *Gate) newest() Held {
	h := g.known()
	if n := len(g.held); n > 0 {
		h.Revision = max(h.Revision, g.held[n-1].Revision)
		h.Lasting = max(h.Lasting, g.held[n-1].Lasting)
	}
	return h
}

// lateAt returns when a host has been waited for too long. A storer is late only with a write that another disk has,
// or if it is cut off while no disk answers.
func (g *Gate) lateAt(w *wait) Time {
	lacks, since := g.firstLacking(w)
	switch {
	case w.leaving || g.rule != ruleShut || lacks == 0:
		return Forever
	case w.gone:
		return since
	case w.role != storer:
		return since + ConfirmWithin
	case g.storedRevision() >= lacks, g.unstored && !g.hasInMemory(w.Node, lacks):
		return since + StoreWithin
	}
	return Forever
}

// firstLacking returns the oldest revision that is waited for from a host, and since when; 0 = there is none.
func (g *Gate) firstLacking(w *wait) (revision int64, since Time) {
	if needs := w.needs(g.known()); needs > w.confirmed {
		return needs, w.since
	}
	for _, h := range g.held {
		if needs := w.needs(h.Held); needs > w.confirmed {
			return needs, max(h.since, w.since)
		}
	}
	return 0, 0
}

// joinAt returns when the gate begins to wait for a host that offers it.
func (g *Gate) joinAt(o offer) Time {
	d := g.duty
	serves := d.Recorded && d.Leased && !g.unsure
	rejoins := d.Leased && g.rejoinBy != 0
	works := d.Wanted && d.Until != Forever && g.rule != ruleBroken
	if o.revision == 0 || !works || (!serves && !rejoins) {
		return Forever
	}
	count := 0
	staying := 0
	for _, w := range g.waits {
		switch {
		case w.role != o.role:
			continue
		case w.Node == o.Node:
			return Forever
		case !w.leaving:
			staying++
		}
		count++
	}
	switch {
	case count >= MaxConfirmers:
		return Forever
	case o.role == storer && staying == 0: // the voters have to know where the next writes are
		return g.rest.until
	}
	return max(g.rest.until, o.rest.until)
}

// belongs reports whether a host should be in the set. One that joins is waited for first, and recorded when it
// has all that clients may know of.
func (g *Gate) belongs(w wait) bool {
	// A keeper leaves only after the master has heard that the member has. One that can send but hears nothing
	// acknowledges no write, and must not rule its successor out.
	if m := g.findWait(entry{w.Confirmer, member}); w.role == keeper && w.asked && m != nil && m.asked {
		return true
	}
	caughtUp := g.rule == ruleShut && w.confirmed >= w.needs(g.known())
	return !w.leaving && (w.asked || caughtUp)
}

// mustAsk reports whether the committed set may be another than it should be. The set stays while renewals are
// overdue or the control plane stops, and after a restart it is replaced in one step: writes would be unprotected
// just when a failover is likely.
func (g *Gate) mustAsk() bool {
	awaitsRejoin := g.rejoinBy != 0 && !slices.ContainsFunc(g.waits, func(w wait) bool { return w.role == keeper && g.belongs(w) })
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
			list := set.list(w.role)
			*list = append(*list, w.Confirmer)
			slices.SortFunc(*list, func(x, y Confirmer) int { return cmp.Compare(x.Node, y.Node) })
		}
	}
	i := slices.IndexFunc(g.asked, set.hasSameHosts)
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
