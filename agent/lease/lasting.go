package lease

import (
	"slices"
	"strings"
	"time"
)

// This file has the rules L1 to L5, for lasting writes: all writes but Leases and Events, which Kubernetes writes again
// by itself. With synchronous replication no lasting write is lost, however many hosts lose power, unless an operator
// accepts that. [Gate] carries out the first three rules. H is the holder, and A is the arbiter. Keepers have the
// lasting writes in memory and storers on disk; see [Confirmers].
//
//	L1  The answer to a lasting write leaves H only when a disk has it, and so has each storer that is in the confirmer
//	    set, or may get into it. H itself can be a storer.
//	L2  The answer also waits for each keeper. So a standby that is too slow to confirm every write (S7) is still
//	    known to have the lasting writes.
//	L3  In a new term the answer waits until the voters have recorded that H serves, which rules out the data of the
//	    term before. If a standby is expected, the answer also waits for the first keeper.
//	L4  A gives the next term only to a host that is known to have the lasting writes. A host that is no storer gives
//	    the term back if it restarts before its replica is installed: it may have had the writes only in memory.
//	L5  If H lost power while it was no storer, it does not serve again unless it has all lasting writes of a storer.
//
// newest.go has the rules L6 and L7, for a disk that goes back in time. The limits below keep one slow disk from stopping
// the API. They weaken L1 only where the voters' own disks stall. The wait for the first disk has no limit.

const (
	// StoreWithin is how long a lasting write that is on one disk waits for another storer, before that storer is taken
	// out of the confirmer set.
	StoreWithin = 200 * time.Millisecond
	// recordWithin is how long the write then waits for the voters to record the removal. The wait is limited because
	// the disk that stalls may be the arbiter's.
	recordWithin = 150 * time.Millisecond
	// maxStorerCooldown is the longest cooldown of a storer. It is short because a late storer costs little, and
	// without a storer the recovery from a blackout may need an operator.
	maxStorerCooldown = 8 * time.Second
	// FirstStandbyWithin is how long the first lasting write of a term waits for a keeper.
	FirstStandbyWithin = 3 * time.Second
)

// hasLastingWrites reports whether a host is known to have the lasting writes of the last master that served: it has
// all writes, or the voters list it as having confirmed the lasting ones in memory (a keeper) or on its disk (a
// storer).
func (a *Arbiter) hasLastingWrites(r report) bool {
	set := a.fact.validConfirmers()
	return a.hasAllWrites(r) || slices.Contains(set.Keepers, Confirmer{r.Node, r.Run}) || slices.Contains(set.Storers, Confirmer{r.Node, r.Machine})
}

// ForfeitsTerm reports whether the holder would have to give its term back after a restart (L4): it has not served yet,
// and the voters do not list it as having the lasting writes on disk, so it may have had them only in memory. The
// caller asks if the holder has restarted since it was chosen, and would serve its replica.
func (f Fact) ForfeitsTerm(p Policy) bool {
	return f.Tenure.Synchronous && !p.AcceptLostWrites && f.ServedTerm != f.Term && !f.IsStorer(f.Holder, f.Machine) && !offForfeit // off… is a test control
}

// protectsLastingWrites reports whether the arbiter leaves the cluster without a master rather than lose lasting writes
// (L4, L5).
func (a *Arbiter) protectsLastingWrites() bool {
	return a.fact.Tenure.Synchronous && !a.policy.AcceptLostWrites
}

// mayLackLastingWrites reports whether a host must not be promoted because it may lack lasting writes (L4). It is false
// if the configuration accepts that loss, and for a host that has the best data that is left. The last master is exempt
// too, since it has its own writes. So is a host that has installed its replica in a later term, since it was chosen by
// the same rule.
func (a *Arbiter) mayLackLastingWrites(now Time, r report) bool {
	installed := a.fact.ServedTerm != a.fact.Term && r.OwnRevision > 0 && r.Revision == r.OwnRevision
	wasMaster := r.Machine == a.fact.Tenure.Machine || installed
	lossAccepted := !a.protectsLastingWrites() || r.Asynchronous || offLastingWritesCheck // off… is a test control
	return !lossAccepted && !a.hasLastingWrites(r) && !wasMaster && !a.isAheadOfCompleteHost(now, r)
}

// isAheadOfCompleteHost reports whether r has a higher revision than a host that should have all lasting writes, but
// refuses to serve because it has found its data outdated. r then has the best data that is left. A host should have
// those writes if the voters know that it has them, or if it is the last master and no standby confirmed its writes.
func (a *Arbiter) isAheadOfCompleteHost(now Time, r report) bool {
	for _, host := range a.reports {
		onlyMaster := host.Machine == a.fact.Tenure.Machine && !a.fact.validConfirmers().hasHostOtherThan(host.Node)
		complete := a.hasLastingWrites(host) || onlyMaster
		if complete && host.Reason == ReasonOutdated && host.Revision < r.Revision && a.isFresh(now, host) {
			return true
		}
	}
	return false
}

// whyMayLackWrites is the sentence for [ReasonMayLack].
const whyMayLackWrites = "it may lack writes that the master has acknowledged"

// awaitedStorers returns the hosts that the last master r has to wait for after a power cut, as in "pi2 and pi3". These
// hosts (the storers) have confirmed the lasting writes on their disks, and may have some that r has lost (L5). It
// returns "" if r need not wait: it is not a last master that went down, its own disk had confirmed those writes, or
// one of the hosts has reported no lasting write that r lacks.
func (a *Arbiter) awaitedStorers(now Time, r report) string {
	if !r.WentDown || r.Machine != a.fact.Tenure.Machine || !a.protectsLastingWrites() || offWaitForStorer { // off… is a test control
		return ""
	}
	var nodes []string
	for _, storer := range a.fact.validConfirmers().Storers {
		storerReport := a.reports[storer.Node]
		sameMachine := storerReport.Machine == storer.Run // a storer's Run is its machine
		hasReported := sameMachine && a.isFresh(now, storerReport) && storerReport.Revision > 0
		isNotNewer := hasReported && storerReport.lastingRevision() <= r.OwnRevision
		if storer.Node == r.Node || isNotNewer {
			return ""
		}
		nodes = append(nodes, storer.Node)
	}
	return strings.Join(nodes, " and ")
}

// lastingRevision returns a revision above which the host's replica has no lasting write.
func (r report) lastingRevision() uint64 {
	return DataPosition{Revision: r.Revision, Lasting: r.Lasting}.lastingRevision()
}

// whyAwaitsStorers returns the sentence for [ReasonAwaitsStorer].
func whyAwaitsStorers(storers string) string {
	return "it lost power while only " + storers + " had the last writes on disk"
}

// holderAwaitsStorer reports whether the holder is back after a power cut, but may not serve until a standby that has
// the last writes on its disk has reported (L5).
func (a *Arbiter) holderAwaitsStorer(now Time) bool {
	r := a.reports[a.fact.Holder]
	return a.isFresh(now, r) && a.awaitedStorers(now, r) != ""
}
