package readiness

import (
	"maps"
	"slices"

	"relevo.dev/relevo/agent/cluster/quorum"
)

// The voters know who served last, but not whether that host's disk has gone back in time since. Only the other
// disks can tell. This file has the decisions, and survey.go asks the candidates.

// dataPosition says how new a datastore or a replica is. The zero value means no data.
type dataPosition struct {
	Term     uint64 `json:"term"`
	Revision uint64 `json:"revision"`
	// Inherited is the revision with which a promotion began that has not served; 0 = there is none.
	Inherited uint64 `json:"inherited,omitempty"`
}

// comparison holds what decides whether a host may serve its data.
type comparison struct {
	term     uint64 // the term that the host holds
	served   uint64 // the term that was served last
	previous string // the holder of the term before
	chosen   bool   // an operator chose this host for the term, or it is the first master
	own      dataPosition
}

// newComparison returns the comparison for a host that holds term and has data at the position own.
func newComparison(s quorum.State, term uint64, own dataPosition) comparison {
	c := comparison{term: term, served: s.Served, chosen: s.Served == 0, own: own}
	for _, change := range s.History {
		if change.Term == term {
			c.previous = change.Previous
			c.chosen = c.chosen || change.By != ""
		}
	}
	return c
}

// losesTo reports whether the data at the position other has writes that this host must not serve without.
func (c comparison) losesTo(other dataPosition) bool {
	switch {
	case other.Term < c.own.Term || other.Revision <= c.own.Revision:
		return false
	case other.Term >= c.term: // written after any choice that an operator made
		return true
	case other.Term > c.served: // a promotion that failed has raised the revision
		return !c.chosen && other.Inherited > c.own.Revision
	}
	return !c.chosen
}

// newerHost returns the host with the newest data among those that this host loses to; "" = there is none.
func (c comparison) newerHost(others map[string]dataPosition) (node string) {
	for _, n := range slices.Sorted(maps.Keys(others)) {
		if c.losesTo(others[n]) && others[n].Revision > others[node].Revision {
			node = n
		}
	}
	return node
}

// waitsFor reports whether a silent candidate is worth the wait. Before a new term, the arbiter has already waited for
// the previous holder.
func (c comparison) waitsFor(node string) bool {
	termWasServed := c.served >= c.term
	mayBeNewer := !c.chosen && node != c.previous
	return !offPatience && (termWasServed || mayBeNewer)
}
