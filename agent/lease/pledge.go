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

// Tenure is what the voters record about the holder that served last, together with the hosts in sync. It is recorded
// again within a term if one of its fields changes. Without synchronous replication it stays zero until all voters have
// reported a feature level.
type Tenure struct {
	Level   int // the cluster's feature level
	Machine uint64
	TTL     time.Duration // no pledge is for a longer lease, so a voter that has forgotten one knows how long to wait

	Synchronous bool // that holder follows L1 to L3, so the confirmer set tells who has its lasting writes
}

// HasPledges reports whether the voters may extend the holder's lease by pledges (S10). That needs at least three
// voters, all of a release that gives pledges. If the previous term was released (Vacated), it also needs a holder that
// has served, because no majority has cleared such a holder (S11).
func (f Fact) HasPledges() bool {
	return f.Tenure.Level >= levelPledges && f.Voters >= 3 && (!f.Vacated || f.ServedTerm == f.Term)
}

// Claim identifies one holder by its term and its machine.
type Claim struct {
	Term    uint64 `json:"term"`
	Machine uint64 `json:"machine"`
}

func (f Fact) claim() Claim { return Claim{f.Term, f.Machine} }

// pledges is a voter's memory of what it has pledged. None of it is on the disk.
type pledges struct {
	to            Claim // the holder that got the last pledge
	until         Time  // when that pledge ends
	earlierUntil  Time  // when the last pledge to an earlier holder ends
	unknownBefore Time  // pledges from before this moment may have been forgotten; 0 = none were
	cleared       Claim // as the arbiter: the holder that a majority has cleared
	askedAt       Time  // as the arbiter: when a holder that was not cleared last asked for a renewal
	level         int   // as the arbiter: the lowest level among the voters
}

// Pledge makes this voter promise the holder from to accept no other holder for the length of one lease (S10), or
// returns why it does not. The caller must have given the Arbiter every [Fact] that an earlier process of this host may
// have known.
func (a *Arbiter) Pledge(now Time, from string, claim Claim, ttl time.Duration) error {
	f := a.fact
	switch {
	case !f.isHeldBy(from, claim.Term) || claim.Machine != f.Machine:
		return fmt.Errorf("%s does not hold term %d: %v", from, claim.Term, f)
	case a.fence.pendingID != 0:
		// Together with the holder's own pledge, this one would be a majority of three voters. The holder would then
		// give up the standbys that it cannot reach, and acknowledge writes that only it has, just before its power is
		// cut.
		return fmt.Errorf("%s is being switched off by the fence", from)
	case !f.HasPledges() || ttl > f.Tenure.TTL:
		return fmt.Errorf("the voters have not recorded that they can extend a lease of %v", ttl)
	}
	p := &a.pledges
	if p.to != claim {
		p.to = claim
		p.earlierUntil = max(p.earlierUntil, p.until)
	}
	p.until = max(p.until, now+Timings{f.Tenure.TTL}.ExpiryWait())
	return nil
}

// Clear returns nil if this voter accepts claim as the new holder (S11): its state names that holder, and no pledge
// that it has given, or may have given, to another holder still lasts. Since its state names the new holder, it gives
// no further pledge to an earlier one.
func (a *Arbiter) Clear(now Time, claim Claim) error {
	p := a.pledges
	pledgedUntil := p.earlierUntil
	if p.to != claim {
		pledgedUntil = max(pledgedUntil, p.until)
	}
	if offWaitForPledge { // off… is a test control
		pledgedUntil = 0
	}
	if p.unknownBefore != 0 && !offWaitAfterStart { // off… is a test control
		pledgedUntil = max(pledgedUntil, p.unknownBefore+Timings{a.fact.Tenure.TTL}.ExpiryWait())
	}
	switch {
	case claim != a.fact.claim():
		return fmt.Errorf("%s does not know the holder of term %d", a.node, claim.Term)
	case now < pledgedUntil:
		return fmt.Errorf("%s may have extended the lease of the previous master", a.node)
	}
	return nil
}

// claimToClear returns the current holder if, before its renewal is acknowledged, a majority of the voters has to
// confirm that their pledges to an earlier holder have run out (S11). Otherwise it returns the zero Claim: no pledges
// were possible, a majority has confirmed already, the holder has served, or the earlier holder released its term.
func (a *Arbiter) claimToClear() Claim {
	f := a.fact
	neverPledged := f.Tenure == Tenure{}
	cleared := a.pledges.cleared == f.claim()
	followsRelease := f.ServedTerm != f.Term && f.Vacated
	if neverPledged || cleared || f.holderHasServed() || followsRelease {
		return Claim{}
	}
	return f.claim()
}

// tenureToRecord returns what the voters should record about the serving holder: the cluster's feature level, and the
// holder's machine, TTL and replication mode. It returns the zero [Tenure] while there is nothing to record: none is
// recorded yet, the voters have no common feature level, and replication is not synchronous.
func (a *Arbiter) tenureToRecord() Tenure {
	if a.pledges.level == 0 && a.fact.Tenure == (Tenure{}) && !a.synchronous {
		return Tenure{}
	}
	return Tenure{a.pledges.level, a.fact.Machine, a.fact.TTL, a.synchronous}
}
