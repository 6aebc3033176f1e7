package lease

import (
	"slices"
	"strings"
	"time"
)

// This file has the rules L1 to L5, for lasting writes: all but Leases and Events, which Kubernetes writes again by itself.
// With a synchronous copy none is lost, however many hosts lose power, unless a person accepts that. [Gate] carries out
// the first three.
//
//	L1  The answer to a lasting write leaves H only when a disk has it, and so has each storer that is in the set, or
//	    may get into it. H itself can be a storer.
//	L2  It also waits for each keeper. So a standby that is too slow for S7 stays known to have the lasting writes.
//	L3  In a new term it waits until the voters have recorded that H serves, which rules out the data of the term
//	    before. While a standby is there, it also waits for the first keeper.
//	L4  A gives the next term only to a host that is known to have the lasting writes. One that is no storer gives it
//	    back if it restarts before its replica is installed: it may have had them only in memory.
//	L5  If H lost power while it was no storer, it does not serve again unless a storer has no more than it.
//
// The limits below keep a disk from stopping the API. They weaken L1 only where the voters' own disks stall.

const (
	// StoreWithin is how long a lasting write that is on one disk waits for another, before that is taken out of the set.
	StoreWithin = 200 * time.Millisecond
	// recordWithin is how long it then waits for the voters. The disk that stalls may be the arbiter's.
	recordWithin = 150 * time.Millisecond
	// storerRest is the longest rest of a storer. Its failure costs little, and without it a blackout may need a person.
	storerRest = 8 * time.Second
	// StoreLimit is how long a lasting write waits for its first disk. A busy SD card takes 20 s, and all other answers
	// wait behind that write.
	StoreLimit = 25 * time.Second
	// FirstStandbyWithin is how long the first lasting write of a term waits for a keeper.
	FirstStandbyWithin = 3 * time.Second
)

// hasLasting reports whether a host is known to have the lasting writes of the last master that served.
func (a *Arbiter) hasLasting(r report) bool {
	set := a.fact.set()
	return a.hasAll(r) || slices.Contains(set.Keepers, Confirmer{r.Node, r.Run}) || slices.Contains(set.Storers, Confirmer{r.Node, r.Machine})
}

// ForfeitsTerm reports whether a holder has to give its term back that has restarted since it was chosen, and would
// serve its replica (L4).
func (f Fact) ForfeitsTerm(p Policy) bool {
	stores := slices.Contains(f.set().Storers, Confirmer{f.Holder, f.Machine})
	return f.Tenure.Synchronous && !p.AcceptLostWrites && f.ServedTerm != f.Term && !stores && !offForfeit
}

// waitsForWrites reports whether L4 and L5 apply.
func (a *Arbiter) waitsForWrites() bool {
	return a.fact.Tenure.Synchronous && !a.policy.AcceptLostWrites
}

// mayLoseWrites reports whether L4 keeps a host from being promoted. The last master has its own writes, and a host that
// has installed its replica since was chosen by the same rule.
func (a *Arbiter) mayLoseWrites(now Time, r report) bool {
	installed := a.fact.ServedTerm != a.fact.Term && r.OwnRevision > 0 && r.Revision == r.OwnRevision
	wasMaster := r.Machine == a.fact.Tenure.Machine || installed
	accepted := !a.waitsForWrites() || r.Asynchronous || offLasting
	return !accepted && !a.hasLasting(r) && !wasMaster && !a.outdatesCompleteHost(now, r)
}

// outdatesCompleteHost reports whether a host has newer data than one that refuses to serve for that reason, and that
// is known to have the lasting writes, or is the only one that could be.
func (a *Arbiter) outdatesCompleteHost(now Time, r report) bool {
	for _, other := range a.reports {
		onlyMaster := other.Machine == a.fact.Tenure.Machine && !a.fact.set().listsOther(other.Node)
		complete := a.hasLasting(other) || onlyMaster
		if complete && other.Reason == ReasonOutdated && other.Revision < r.Revision && a.isFresh(now, other) {
			return true
		}
	}
	return false
}

// lacksWrites is the reason of L4, for people.
const lacksWrites = "it may lack writes that the master has acknowledged"

// awaitedStorers returns the hosts for which L5 holds a host back, as in "pi2 and pi3"; "" = it does not.
func (a *Arbiter) awaitedStorers(now Time, r report) string {
	if !r.WentDown || r.Machine != a.fact.Tenure.Machine || !a.waitsForWrites() || offStorer {
		return ""
	}
	var nodes []string
	for _, s := range a.fact.set().Storers {
		other := a.reports[s.Node]
		hasNoMore := other.Machine == s.Run && a.isFresh(now, other) && other.Revision > 0 && other.Revision <= r.OwnRevision
		if s.Node == r.Node || hasNoMore {
			return ""
		}
		nodes = append(nodes, s.Node)
	}
	return strings.Join(nodes, " and ")
}

// lacksStored is the reason of L5, for people.
func lacksStored(storers string) string {
	return "it lost power while only " + storers + " had the last writes on disk"
}

// holderAwaitsStorer reports whether the holder is back, and refused by L5.
func (a *Arbiter) holderAwaitsStorer(now Time) bool {
	r := a.reports[a.fact.Holder]
	return a.isFresh(now, r) && a.awaitedStorers(now, r) != ""
}
