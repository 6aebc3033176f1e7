package lease

import "slices"

// heldPacket stands for the packets of one [Held] event, with the time since which they wait.
type heldPacket struct {
	Held
	since Time
}

// UnstoredSince returns since when the oldest held lasting write has waited to become durable, or Forever if none does.
// All later answers wait behind it.
func (g *Gate) UnstoredSince() Time {
	if h := g.oldestLasting(); h != nil && !g.isDurable(h.Lasting) {
		return h.since
	}
	return Forever
}

// Answered returns a revision above which no lasting write has been acknowledged, or 0 if answers leave freely.
func (g *Gate) Answered() int64 {
	if g.rule != ruleShut {
		return 0
	}
	return g.visibleLasting
}

// Acknowledged returns the revision of the newest lasting write that has passed, for the voters (L6). urgent means that
// they still list a storer whose disk lacks it, so that nothing else would keep that host from serving without it.
func (g *Gate) Acknowledged() (revision int64, urgent bool) {
	return g.passedLasting, slices.ContainsFunc(g.awaited, func(w awaitedHost) bool {
		return w.role == storer && w.requested && w.confirmed < g.passedLasting
	})
}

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
	return (g.duty.Recorded || offWaitForServed) && (g.storedRevision() >= revision || offWaitForDisk) // off… is a test control
}

// oldestLasting returns the oldest held packet that may reveal a lasting write that has not passed yet, or nil.
func (g *Gate) oldestLasting() *heldPacket {
	if i := slices.IndexFunc(g.held, func(h heldPacket) bool { return h.Lasting > g.passedLasting }); i >= 0 {
		return &g.held[i]
	}
	return nil
}

// updateLastingWaits begins and ends the wait of a term's first lasting writes for a standby that keeps them in memory (a
// keeper). It returns an [Announce] when the first lasting write is held before the voters have recorded that this host
// serves.
func (g *Gate) updateLastingWaits(now Time) (out []Action) {
	oldest := g.oldestLasting()
	if oldest != nil && g.firstKeeperBy == Forever {
		g.firstKeeperBy = oldest.since + FirstStandbyWithin
	}
	hasKeeper := slices.ContainsFunc(g.awaited, func(w awaitedHost) bool { return w.role == keeper && w.committed })
	if now >= g.firstKeeperBy || hasKeeper {
		g.firstKeeperBy = 0
	}
	if oldest != nil && !g.duty.Recorded && !g.announced {
		g.announced = true
		out = append(out, Announce{g.duty.Term})
	}
	return out
}

// mayPass reports whether a packet may leave: every awaited host has confirmed it and, if it may reveal a new lasting
// write, that write is durable, and does not wait for the first standby of the term.
func (g *Gate) mayPass(now Time, packet Held) bool {
	for _, host := range g.awaited {
		if host.confirmed < host.requiredRevision(packet) && !g.mayIgnoreStorer(now, host, packet) {
			return false
		}
	}
	awaitsStandby := g.firstKeeperBy != 0 && g.duty.Expects
	noNewLastingWrite := packet.Lasting <= g.passedLasting
	return noNewLastingWrite || (g.isDurable(packet.Lasting) && !awaitsStandby)
}

// mayIgnoreStorer reports whether a packet may pass although host, which confirms writes on its disk, has not stored it
// yet. It may once the wait for that disk has been given up, provided that the host has the write in memory. A standby
// that lacks it even there may be cut off, and has to be taken out of the confirmer set first.
func (g *Gate) mayIgnoreStorer(now Time, host awaitedHost, packet Held) bool {
	gaveUpOnDisk := offWaitForDisk || (host.waivedAt != 0 && now >= host.waivedAt) // off… is a test control
	return host.role == storer && gaveUpOnDisk && g.hasInMemory(host.Node, packet.Lasting)
}

// hasInMemory reports whether a host has the lasting write with this revision, at least in memory. The master itself
// always has.
func (g *Gate) hasInMemory(node string, revision int64) bool {
	o := g.findOffer(node, keeper)
	return node == g.duty.Node || (o != nil && o.revision >= revision)
}

// pass lets the held packets leave, oldest first, up to the first that must still wait, and records what clients may
// now have seen. Nothing passes while the voters may have confirmers that the gate does not know. Nor does anything
// after the end of the lease, which keeps a host silent that was frozen for longer than its lease.
func (g *Gate) pass(now Time) []Action {
	count := 0
	for count < len(g.held) && g.mayPass(now, g.held[count].Held) {
		count++
	}
	if count == 0 || g.confirmersUnknown || now >= g.duty.Until {
		return nil
	}
	last := g.held[count-1]
	g.held = slices.Delete(g.held, 0, count)
	g.visibleRevision = max(g.visibleRevision, last.Revision)
	g.passedLasting = max(g.passedLasting, last.Lasting)
	g.visibleLasting = max(g.visibleLasting, last.Lasting)
	return []Action{Pass{last.Packet}}
}

// nextPassAt returns the next time at which a held packet may become able to pass without any event, because a wait for
// a disk or for the first standby runs out.
func (g *Gate) nextPassAt() Time {
	if len(g.held) == 0 {
		return Forever
	}
	at := Forever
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
