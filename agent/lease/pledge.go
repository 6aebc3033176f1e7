package lease

import (
	"fmt"
	"time"
)

// Level is the feature level of this release. The cluster has the lowest level of its voters, see [Tenure].
const Level = levelLasting

const (
	// levelPledges means that a voter gives pledges (S10), and as the arbiter has new holders cleared (S11).
	levelPledges = 1
	// levelLasting means that as the arbiter it records keepers and storers, and follows L4 and L5.
	levelLasting = 2
)

// Tenure is what the voters record with the in-sync set, about the holder that served last. Without a
// synchronous copy it is zero until all voters have had a level.
type Tenure struct {
	Level   int // the cluster's feature level
	Machine uint64
	TTL     time.Duration // no pledge is for a longer lease, so a voter that has forgotten one knows how long to wait

	Synchronous bool // that holder follows L1 to L3, so the set tells who has its lasting writes
}

// HasPledges reports whether the holder may be given pledges. In a term that follows a release they begin when it
// serves, because such a holder is not cleared.
func (f Fact) HasPledges() bool {
	return f.Tenure.Level >= levelPledges && f.Voters >= 3 && (!f.Vacated || f.ServedTerm == f.Term)
}

// Claim names one holder: a term, on one machine.
type Claim struct {
	Term    uint64 `json:"term"`
	Machine uint64 `json:"machine"`
}

func (f Fact) claim() Claim { return Claim{f.Term, f.Machine} }

// pledges is a voter's memory of what it has pledged. None of it is on the disk.
type pledges struct {
	to        Claim
	until     Time
	others    Time  // when the last pledge to an earlier holder ends
	unknownAt Time  // pledges from before this moment are not known; 0 = all are
	cleared   Claim // as the arbiter: the holder that a majority has cleared
	askedAt   Time  // as the arbiter: when a holder that was not cleared last asked for a renewal
	level     int   // as the arbiter: the lowest level among the voters
}

// Pledge has this voter promise to clear no other holder for one lease (S10), or returns why it does not. The caller
// must have given the machine every [Fact] that an earlier process of this host may have known.
func (a *Arbiter) Pledge(now Time, from string, c Claim, ttl time.Duration) error {
	f := a.fact
	switch {
	case !f.names(from, c.Term) || c.Machine != f.Machine:
		return fmt.Errorf("%s does not hold term %d: %v", from, c.Term, f)
	case a.fence.pendingID != 0:
		// With the holder's own pledge this one is a majority of three. The holder would give up the standbys that it
		// has missed, and answer writes that only it has, just before its power is cut.
		return fmt.Errorf("%s is being switched off by the fence", from)
	case !f.HasPledges() || ttl > f.Tenure.TTL:
		return fmt.Errorf("the voters have not recorded that they can extend a lease of %v", ttl)
	}
	p := &a.pledges
	if p.to != c {
		p.to = c
		p.others = max(p.others, p.until)
	}
	p.until = max(p.until, now+Timings{f.Tenure.TTL}.Wait())
	return nil
}

// Clear returns nil if this voter knows that c is the holder, and has no pledge to another one (S11). From then on
// it gives none.
func (a *Arbiter) Clear(now Time, c Claim) error {
	p := a.pledges
	until := p.others
	if p.to != c {
		until = max(until, p.until)
	}
	if offPledge {
		until = 0
	}
	if p.unknownAt != 0 && !offBlind {
		until = max(until, p.unknownAt+Timings{a.fact.Tenure.TTL}.Wait())
	}
	switch {
	case c != a.fact.claim():
		return fmt.Errorf("%s does not know the holder of term %d", a.node, c.Term)
	case now < until:
		return fmt.Errorf("%s may have extended the lease of the previous master", a.node)
	}
	return nil
}

// uncleared returns the holder if a majority has to clear it before its renewal is acknowledged, else the zero Claim.
func (a *Arbiter) uncleared() Claim {
	f := a.fact
	neverPledged := f.Tenure == Tenure{}
	cleared := a.pledges.cleared == f.claim()
	followsRelease := f.ServedTerm != f.Term && f.Vacated
	if neverPledged || cleared || f.holderHasServed() || followsRelease {
		return Claim{}
	}
	return f.claim()
}

// tenure returns what to record about a holder that serves.
func (a *Arbiter) tenure() Tenure {
	if a.pledges.level == 0 && a.fact.Tenure == (Tenure{}) && !a.synchronous {
		return Tenure{}
	}
	return Tenure{a.pledges.level, a.fact.Machine, a.fact.TTL, a.synchronous}
}
