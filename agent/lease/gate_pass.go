package lease

import "slices"

// heldPacket stands for the packets of one [Held] event, with the time since which they wait.
type heldPacket struct {
	Held
	since Time
}

// Unstored reports whether lasting writes pass although no disk may have them, because [StoreLimit] has passed.
func (g *Gate) Unstored() bool { return g.unstored }

// storedRevision returns the revision up to which at least one disk has the lasting writes.
func (g *Gate) storedRevision() (revision int64) {
	for _, o := range g.offers {
		if o.role == storer {
			revision = max(revision, o.revision)
		}
	}
	for _, w := range g.awaited {
		if w.role == storer {
			revision = max(revision, w.confirmed)
		}
	}
	return revision
}

// isDurable reports whether the lasting write with this revision would survive a power cut of all hosts: a disk has it
// (L1), and the voters have recorded that this term serves, so that they will not return to older data (L3).
func (g *Gate) isDurable(revision int64) bool {
	return (g.duty.Recorded || offAnnounce) && (g.storedRevision() >= revision || offStore)
}

// oldestLasting returns the oldest held packet that may reveal a lasting write that has not passed yet, or nil.
func (g *Gate) oldestLasting() *heldPacket {
	if i := slices.IndexFunc(g.held, func(h heldPacket) bool { return h.Lasting > g.passedLasting }); i >= 0 {
		return &g.held[i]
	}
	return nil
}

// storeDeadline returns when the oldest held lasting write stops waiting to become durable, and passes without that. It
// returns Forever if no write waits for that, or while renewals are overdue.
func (g *Gate) storeDeadline() Time {
	if h := g.oldestLasting(); h != nil && g.leaseFresh && !g.unstored && !g.isDurable(h.Lasting) {
		return h.since + StoreLimit
	}
	return Forever
}

// updateLastingWaits begins and ends the two waits that only lasting writes have: for the first keeper of the term, and
// for a disk. It returns an [Announce] when the first lasting write is held before the term is recorded as served.
func (g *Gate) updateLastingWaits(now Time) (out []Action) {
	oldest := g.oldestLasting()
	if oldest != nil && g.firstKeeperBy == Forever {
		g.firstKeeperBy = oldest.since + FirstStandbyWithin
	}
	hasKeeper := slices.ContainsFunc(g.awaited, func(w awaitedHost) bool { return w.role == keeper && w.committed })
	if now >= g.firstKeeperBy || hasKeeper {
		g.firstKeeperBy = 0
	}
	g.unstored = now >= g.storeDeadline() || (g.unstored && !g.isDurable(g.passedLasting))
	if oldest != nil && !g.duty.Recorded && !g.announced {
		g.announced = true
		out = append(out, Announce{g.duty.Term})
	}
	return out
}

// mayPass reports whether a packet may leave: every awaited host has confirmed it and, if it may reveal a new lasting
// write, that write is durable and no longer waits for the first keeper.
func (g *Gate) mayPass(now Time, packet Held) bool {
	for _, host := range g.awaited {
		if host.confirmed < host.requiredRevision(packet) && !g.mayIgnoreStorer(now, host, packet) {
			return false
		}
	}
	awaitsStandby := g.firstKeeperBy != 0 && g.duty.Expects
	return packet.Lasting <= g.passedLasting || g.unstored || (g.isDurable(packet.Lasting) && !awaitsStandby)
}

// mayIgnoreStorer reports whether a packet may pass without a storer that is still in the set, because it has waited
// long enough for that disk. The storer must have the write in memory: a standby that is cut off has to be taken out of
// the set first.
func (g *Gate) mayIgnoreStorer(now Time, host awaitedHost, packet Held) bool {
	waited := g.unstored || offStore || (host.waivedAt != 0 && now >= host.waivedAt)
	return host.role == storer && waited && g.hasInMemory(host.Node, packet.Lasting)
}

// hasInMemory reports whether a host has the lasting write with this revision, at least in memory.
func (g *Gate) hasInMemory(node string, revision int64) bool {
	o := g.findOffer(node, keeper)
	return node == g.duty.Node || (o != nil && o.revision >= revision)
}

// pass lets the held packets leave, in order, as far as they may. Nothing passes while the set is unknown, or after the
// end of the lease, which keeps a host silent that was frozen for longer than its lease.
func (g *Gate) pass(now Time) []Action {
	count := 0
	for count < len(g.held) && g.mayPass(now, g.held[count].Held) {
		count++
	}
	if count == 0 || g.setUnknown || now >= g.duty.Until {
		return nil
	}
	last := g.held[count-1]
	g.held = slices.Delete(g.held, 0, count)
	g.visibleRevision = max(g.visibleRevision, last.Revision)
	g.passedLasting = max(g.passedLasting, last.Lasting)
	g.visibleLasting = max(g.visibleLasting, last.Lasting)
	return []Action{Pass{last.Packet}}
}

// nextPassAt returns the next time at which a held packet may become able to pass without any event.
func (g *Gate) nextPassAt() Time {
	if len(g.held) == 0 {
		return Forever
	}
	at := g.storeDeadline()
	if g.firstKeeperBy != 0 {
		at = min(at, g.firstKeeperBy)
	}
	for _, w := range g.awaited {
		if w.waivedAt > g.now {
			at = min(at, w.waivedAt)
		}
	}
	return at
}
