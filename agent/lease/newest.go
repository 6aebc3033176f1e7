package lease

import (
	"maps"
	"slices"
	"time"
)

// This file has the rules L6 and L7. The voters' state tells who served last, but not whether that host's disk has since
// lost writes, or been replaced by an old copy. So the holder H asks the other hosts before it serves.
//
//	L6  H does not serve while another host may have an acknowledged lasting write that H lacks. The master tells the
//	    voters how far these writes go, so H knows that it lacks some even while the hosts that have them are off.
//	L7  Nothing else keeps H from serving. A host that is ahead only by Leases, or by writes that were never
//	    acknowledged, is offered the term once.

// TellInterval is the time between two messages of the master to a voter (L6), each of which costs that voter a flush.
const TellInterval = 25 * time.Second

// DataPosition says how new the datastore or the replica of a host is. The zero value means no data.
type DataPosition struct {
	Term     uint64 `json:"term"`
	Revision uint64 `json:"revision"`
	// Inherited is set if promotions on that host have raised Revision without ever serving. It is the revision before
	// the first of them; 0 = there were none, or it is not known.
	Inherited uint64 `json:"inherited,omitempty"`
	// Lasting is a revision above which the data has no lasting write; 0 = it is not known.
	Lasting uint64 `json:"lasting,omitempty"`
	// Answered is what [Gate.Answered] was when the master sent the newest rows of a replica; 0 = it is not known.
	Answered uint64 `json:"answered,omitempty"`
	// Acknowledged is the revision of a lasting write that the last serving master has told this voter of; 0 = none. The
	// voter need not have that write.
	Acknowledged uint64 `json:"acknowledged,omitempty"`
	// Ready means that the host could take over.
	Ready bool `json:"ready,omitempty"`
}

// lastingRevision returns a revision above which the data has no lasting write.
func (p DataPosition) lastingRevision() uint64 {
	if p.Lasting == 0 || offLastingOnly { // off… is a test control
		return p.Revision
	}
	return p.Lasting
}

// Comparison holds what decides whether a holder may serve its data.
type Comparison struct {
	Node     string
	Term     uint64 // the term that it holds
	Served   uint64 // the term that was served last
	Previous string // the holder of the term before
	Chosen   bool   // an operator chose it for the term, or it is the first master
	Own      DataPosition
	Replica  bool // Own is that of its replica, and not of its own datastore
	WentDown bool // it lost power while its own datastore was in use, see [Renewal.WentDown]
	Storer   bool // see [Fact.IsStorer]
	// AcceptsLoss means that an operator has set it not to wait for lasting writes.
	AcceptsLoss bool
}

// IsStorer reports whether the voters list the disk of a host as having every acknowledged lasting write.
func (f Fact) IsStorer(node string, machine uint64) bool {
	return slices.Contains(f.validConfirmers().Storers, Confirmer{node, machine})
}

// Precedence tells to which host a holder has to give its term. The zero value means that it may serve.
type Precedence struct {
	Node     string
	Revision uint64 // that Node has or, if it is silent, that it should have
	// Binding means that the holder must not serve even if Node does not take over (L6).
	Binding bool
}

// Precedence compares the holder's data with the answers of the other hosts. silent lists the candidates that may have
// newer data and have not answered, the most likely one first.
func (c Comparison) Precedence(others map[string]DataPosition, silent []string) Precedence {
	var acknowledged uint64
	for _, other := range others {
		acknowledged = max(acknowledged, other.Acknowledged)
	}
	if offAcknowledgedCheck { // off… is a test control
		acknowledged = 0
	}
	var newer, better Precedence
	for _, node := range slices.Sorted(maps.Keys(others)) {
		switch other := others[node]; {
		case !c.losesTo(other):
		case c.mayLackWritesOf(other, acknowledged):
			if other.Revision > newer.Revision {
				newer = Precedence{node, other.Revision, true}
			}
		case c.offersTermTo(other) && other.Revision > better.Revision:
			better = Precedence{node, other.Revision, false}
		}
	}
	lacksAcknowledged := !c.AcceptsLoss && c.losesTo(DataPosition{Term: c.Served, Revision: acknowledged})
	switch {
	case newer.Node != "":
		return newer
	case lacksAcknowledged && len(silent) > 0: // if all have answered, no host has that write any more
		return Precedence{silent[0], acknowledged, true}
	}
	return better
}

// losesTo reports whether the data at the position other has writes that the holder lacks. An operator's choice of the
// holder overrides that, unless those writes are of this term or a later one.
func (c Comparison) losesTo(other DataPosition) bool {
	switch {
	case other.Term < c.Own.Term || other.Revision <= c.Own.Revision:
		return false
	case other.Term >= c.Term: // written after any choice that an operator made
		return true
	case other.Term > c.Served: // a failed promotion has raised other.Revision, so compare the revision before it
		return !c.Chosen && other.Inherited > c.Own.Revision
	}
	return !c.Chosen
}

// mayLackWritesOf reports whether an acknowledged lasting write may be among those by which other is ahead.
// acknowledged is the newest such write that a voter knows of.
func (c Comparison) mayLackWritesOf(other DataPosition, acknowledged uint64) bool {
	sameHistory := c.Own.Term == c.Served && (other.Term == c.Served || other.Term < c.Term)
	if !sameHistory || offLastingOnly { // off… is a test control
		return true
	}
	if other.lastingRevision() <= c.Own.Revision {
		return false
	}
	// A storer lacks only the writes that were under way at a power cut, unless its disk is an old copy. A master's
	// record does not show that, so it needs a witness: the standby's replica, or a voter.
	witnessed := max(acknowledged, other.Answered)
	cutShort := c.Replica || (c.WentDown && witnessed != 0)
	return !c.Storer || !cutShort || witnessed > c.Own.Revision
}

// offersTermTo reports whether to step down for a host that has no acknowledged lasting write that the holder lacks (L7).
// If that host takes over, it need not fetch its replica anew. If it does not, the holder returns in a new term, with
// revisions that no client has seen.
func (c Comparison) offersTermTo(other DataPosition) bool {
	hasReturned := c.Previous == c.Node && c.Served < c.Term
	if hasReturned || c.Term > c.Served+1 { // the arbiter has passed that host over, and holders would offer in a circle
		return false
	}
	revisionsJump := c.WentDown || c.Served < c.Term
	return other.Ready || !revisionsJump || other.lastingRevision() > c.Own.Revision
}

// WaitsFor reports whether to wait for a while for a candidate that does not answer. If this term has been served
// already, any candidate may have newer data. In a new term the holder waits for nobody if it is chosen, and never for
// the previous holder, for which the arbiter has already waited.
func (c Comparison) WaitsFor(node string) bool {
	termWasServed := c.Served >= c.Term
	mayBeNewer := !c.Chosen && node != c.Previous
	return termWasServed || mayBeNewer
}
