package lease

import (
	"slices"
	"time"
)

// Each answer waits for the slowest standby in the confirmer set. So a standby that stays slow gives way in each list
// that has a quick one. It leaves like any other host (S7), and joins again as soon as the quick one leaves.

const (
	// slowBy is how much later than another standby a slow one confirms. A LAN and a busy processor take less.
	slowBy = 50 * time.Millisecond
	// A standby counts as slow, or as quick again, when it has been so with paceWrites writes in a row and for paceTime.
	paceWrites = 10
	paceTime   = 5 * time.Second
	// leastSlowTime spares the voters' cards, which store each change.
	leastSlowTime = time.Minute
)

// pace compares a standby with the others.
type pace struct {
	slow      bool
	keptUntil Time // slow does not change before this

	contrary      int  // the number of writes in a row that contradict slow
	contrarySince Time // when the first of them was confirmed

	behind   int64 // a revision that another standby has confirmed before this one; 0 = none
	behindAt Time  // when it did
}

// note takes in that the standby has confirmed a write lag after the first that did.
func (p *pace) note(now, lag Time) {
	if isSlow := lag > slowBy; isSlow == p.slow {
		p.contrary = 0
		return
	}
	if p.contrary == 0 {
		p.contrarySince = now
	}
	p.contrary++
	if p.contrary < paceWrites || now < max(p.contrarySince+paceTime, p.keptUntil) {
		return
	}
	p.slow = !p.slow
	p.contrary = 0
	if p.slow {
		p.keptUntil = now + leastSlowTime
	}
}

// measurePace compares the standbys when node confirms revision. Its offer must still have the previous one.
func (g *Gate) measurePace(now Time, node string, revision int64) {
	for i := range g.offers {
		switch o := &g.offers[i]; {
		case o.role != member || o.revision >= revision:
		case o.Node != node:
			if o.pace.behind == 0 {
				o.pace.behind = revision
				o.pace.behindAt = now
			}
		case o.pace.behind == 0:
			if !slices.ContainsFunc(g.offers, func(other offer) bool { return other.role == member && other.revision >= revision }) {
				o.pace.note(now, 0)
			}
		case revision >= o.pace.behind:
			o.pace.note(now, now-o.pace.behindAt)
			o.pace.behind = 0
		}
	}
}

func (g *Gate) isSlow(node string) bool {
	o := g.findOffer(node, member)
	return o != nil && o.pace.slow
}

// givesWay reports whether a host is a slow standby, and the committed list of its role has a quick one that stays.
func (g *Gate) givesWay(e entry) bool {
	return g.isSlow(e.Node) && slices.ContainsFunc(g.awaited, func(other awaitedHost) bool {
		stays := other.committed && !other.leaving && !other.gone
		return other.role == e.role && other.Node != g.duty.Node && stays && !g.isSlow(other.Node)
	})
}

// SlowStandbys returns the standbys that the answers do not wait for, because another one is much quicker.
func (g *Gate) SlowStandbys() (nodes []string) {
	for _, o := range g.offers {
		if o.role == member && o.revision != 0 && g.givesWay(o.entry) {
			nodes = append(nodes, o.Node)
		}
	}
	return nodes
}
