package lease

import "slices"

// held is a packet that waits.
type held struct {
	Held
	since Time
}

// Unstored reports whether lasting writes pass although no disk may have them, because [StoreLimit] has passed.
func (g *Gate) Unstored() bool { return g.unstored }

// storedRevision returns up to which revision the lasting writes are on some disk.
func (g *Gate) storedRevision() (revision int64) {
	for _, o := range g.offers {
		if o.role == storer {
			revision = max(revision, o.revision)
		}
	}
	for _, w := range g.waits {
		if w.role == storer {
			revision = max(revision, w.confirmed)
		}
	}
	return revision
}

// isSafe reports whether a lasting write is on a disk, and the voters know that this term has writes (L1, L3).
func (g *Gate) isSafe(revision int64) bool {
	return (g.duty.Recorded || offAnnounce) && (g.storedRevision() >= revision || offStore)
}

// oldestLasting returns the oldest packet that waits with a new lasting write; nil = there is none.
func (g *Gate) oldestLasting() *held {
	if i := slices.IndexFunc(g.held, func(h held) bool { return h.Lasting > g.released }); i >= 0 {
		return &g.held[i]
	}
	return nil
}

// giveUpAt returns when lasting writes stop waiting to be safe.
func (g *Gate) giveUpAt() Time {
	if h := g.oldestLasting(); h != nil && g.fresh && !g.unstored && !g.isSafe(h.Lasting) {
		return h.since + StoreLimit
	}
	return Forever
}

// watchLasting begins and ends the waits that only lasting writes have.
func (g *Gate) watchLasting(now Time) (out []Action) {
	h := g.oldestLasting()
	if h != nil && g.firstBy == Forever {
		g.firstBy = h.since + FirstStandbyWithin
	}
	if now >= g.firstBy || slices.ContainsFunc(g.waits, func(w wait) bool { return w.role == keeper && w.listed }) {
		g.firstBy = 0
	}
	g.unstored = now >= g.giveUpAt() || (g.unstored && !g.isSafe(g.released))
	if h != nil && !g.duty.Recorded && !g.announced {
		g.announced = true
		out = append(out, Announce{g.duty.Term})
	}
	return out
}

// mayPass reports whether a packet has all that it waits for.
func (g *Gate) mayPass(now Time, h Held) bool {
	for _, w := range g.waits {
		if w.confirmed < w.needs(h) && !g.waives(now, w, h) {
			return false
		}
	}
	awaitsStandby := g.firstBy != 0 && g.duty.Expects
	return h.Lasting <= g.released || g.unstored || (g.isSafe(h.Lasting) && !awaitsStandby)
}

// waives reports whether a packet has waited long enough for a storer that the voters still list. Only its disk may
// lack the write: a standby that is cut off has to be taken out of the set first.
func (g *Gate) waives(now Time, w wait, h Held) bool {
	waited := g.unstored || offStore || (w.waivedAt != 0 && now >= w.waivedAt)
	return w.role == storer && waited && g.hasInMemory(w.Node, h.Lasting)
}

// hasInMemory reports whether a host has a lasting write, be it not on its disk.
func (g *Gate) hasInMemory(node string, revision int64) bool {
	o := g.findOffer(node, keeper)
	return node == g.duty.Node || (o != nil && o.revision >= revision)
}

// pass lets the packets go that may. It does not without the lease, which silences a host that was frozen.
func (g *Gate) pass(now Time) []Action {
	n := 0
	for n < len(g.held) && g.mayPass(now, g.held[n].Held) {
		n++
	}
	if n == 0 || g.unsure || now >= g.duty.Until {
		return nil
	}
	last := g.held[n-1]
	g.held = slices.Delete(g.held, 0, n)
	g.passed = max(g.passed, last.Revision)
	g.released = max(g.released, last.Lasting)
	g.lasting = max(g.lasting, last.Lasting)
	return []Action{Pass{last.Packet}}
}

// passAt returns when time alone next ends a wait of the packets.
func (g *Gate) passAt() Time {
	if len(g.held) == 0 {
		return Forever
	}
	at := g.giveUpAt()
	if g.firstBy != 0 {
		at = min(at, g.firstBy)
	}
	for _, w := range g.waits {
		if w.waivedAt > g.now {
			at = min(at, w.waivedAt)
		}
	}
	return at
}
