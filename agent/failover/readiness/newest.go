package readiness

import (
	"maps"
	"slices"

	"relevo.dev/relevo/agent/cluster/quorum"
)

// The voters know who served last, but not whether that host's disk has since lost writes or been replaced by an old
// copy. Only the other candidates' data can show that. This file has the decisions, and survey.go asks the candidates.

// dataPosition says how new a datastore or a replica is. The zero value means no data.
type dataPosition struct {
	Term     uint64 `json:"term"`
	Revision uint64 `json:"revision"`
	// Inherited is set if promotions on that host have raised Revision without ever serving. It is the revision before
	// the first of them; 0 = there were none, or it is not known.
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

// losesTo reports whether the data at the position other has writes that this host lacks, so that it must not serve.
// An operator's choice of this host overrides that, unless those writes are of this term or a later one.
func (c comparison) losesTo(other dataPosition) bool {
	switch {
	case other.Term < c.own.Term || other.Revision <= c.own.Revision:
		return false
	case other.Term >= c.term: // written after any choice that an operator made
		return true
	case other.Term > c.served: // a failed promotion has raised other.Revision, so compare the revision before it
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

// waitsFor reports whether to wait for a candidate that does not answer. If this term has been served already, any
// candidate may have newer data. In a new term this host waits for nobody if it is chosen, and never for the previous
// holder, for which the arbiter has already waited.
func (c comparison) waitsFor(node string) bool {
	termWasServed := c.served >= c.term
	mayBeNewer := !c.chosen && node != c.previous
	return !offPatience && (termWasServed || mayBeNewer)
}
