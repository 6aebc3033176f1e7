package lease

// This file has the rules R1 to R3, for a host that can call but cannot be called, as behind a firewall that drops new
// connections. They only choose among hosts, so the rules of safety do not depend on them.
//
//	R1  Each voter and candidate asks the others to connect to it. It is unreachable if most of those that answer cannot.
//	R2  An unreachable standby is not ready.
//	R3  An unreachable A hands its role over once another host has lost its last connection to it, if the voters
//	    that take connections are a majority. Until then it stays, because the next arbiter could not ask for its vote.

// Witness is a voter or candidate that has tried to call this host back.
type Witness struct {
	Node    string
	Reached bool // its call has arrived
	CanLead bool // it votes, and this host can connect to it
}

// IsUnreachable decides by the witnesses that have tried a new connection (R1).
func IsUnreachable(witnesses []Witness) bool {
	failed := 0
	for _, w := range witnesses {
		if !w.Reached {
			failed++
		}
	}
	return 2*failed > len(witnesses)
}

// AsUnreachable returns the report of a candidate that is unreachable (R2). The last holder stays ready, since it may
// have the only good data.
func (r CandidateReport) AsUnreachable(holder string) CandidateReport {
	if r.Node != holder && r.Reason != ReasonDiskFailed && !offUnreachableStandby {
		r.Ready = false
		r.Reason = ReasonUnreachable
		r.Why = "the other hosts cannot connect to it"
	}
	return r
}

// NextArbiters returns the voters to which an unreachable arbiter hands its role, the best first, or none if it stays (R3).
// The witnesses have tried the connections that they keep.
func NextArbiters(witnesses []Witness, voters int, holder string) []string {
	var next, last []string
	lockedOut := false
	for _, w := range witnesses {
		lockedOut = lockedOut || !w.Reached
		switch {
		case !w.CanLead:
		case w.Node == holder:
			last = append(last, w.Node)
		default:
			next = append(next, w.Node)
		}
	}
	next = append(next, last...)
	if !lockedOut || 2*len(next) <= voters || offUnreachableArbiter {
		return nil
	}
	return next
}
