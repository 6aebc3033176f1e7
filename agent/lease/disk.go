package lease

import "time"

// This file has the rules D1 to D4, for a holder whose disk fails while its agent lives on. H is the holder, and A
// is the arbiter.
//
//	D1  A replica is behind by the writes that it lacks. A confirmer lacks none, and the lag of any other
//	    standby ends where the writes of H did.
//	D2  A asks such a holder to step down in any phase, if a standby is ready and enough voters can store a term.
//	D3  H does not renew while it waits for units that may never end. The lease runs out, and S9 silences them.
//	D4  The last confirmer stays recorded while it could take over, until H has seen its own disk work.
//	    Otherwise H would acknowledge the writes that it could not read back for its standbys.

// Disk reports to a Holder whether the disk of its host has failed.
type Disk struct{ Failed bool }

func (Disk) event() {}

// stopsRenewing reports whether a holder that is stopping its units lets its lease run out, because its disk has failed
// or the units have survived being killed. The kernel then silences them, and another host can take over (D3).
func (h *Holder) stopsRenewing(now Time) bool {
	return h.phase == Stopping && (h.diskFailed || now >= h.abandonAt) && !offAbandonLease // off… is a test control
}

// hasAbandonedLease reports whether a holder with a failed disk has let its lease run out. The kernel has silenced its
// units, so killing them is no longer urgent.
func (h *Holder) hasAbandonedLease(now Time) bool {
	return h.stopsRenewing(now) && h.diskFailed && now >= h.deadline
}

// lag returns how far a replica is behind: the time from the moment at which it was last complete until the master
// last could write. known is false if either moment is unknown.
func (a *Arbiter) lag(r report) (lag time.Duration, known bool) {
	if r.FreshAge < 0 || a.lastServingAck == 0 {
		return 0, false
	}
	lastWrite := a.lastServingAck
	if !offStallIsNoLag { // off… is a test control
		lastWrite -= a.stalledFor
	}
	return max(0, lastWrite-(r.at-r.FreshAge)), true
}

// isCurrent reports whether a replica is known to be new enough: its lag is within max_lag, or it has every
// acknowledged write (D1).
func (a *Arbiter) isCurrent(r report) bool {
	lag, known := a.lag(r)
	withinMaxLag := known && lag <= a.policy.MaxLag
	return withinMaxLag || (a.hasAllWrites(r) && !offStallIsNoLag) // off… is a test control
}

// isReady reports whether a candidate could take over. A candidate that is not ready only because its replication has
// stalled counts as ready if it has every acknowledged write, or if the master's disk has stalled, so that there was
// nothing to replicate.
func (a *Arbiter) isReady(r report) bool {
	harmlessStall := r.Reason == ReasonStalled && (a.stalledFor > 0 || a.hasAllWrites(r))
	return r.Ready || harmlessStall
}

// refusesEmptySet reports whether to ignore a holder's request to go on without any standby that confirms every write
// (D4). It is ignored while the holder has not seen its own disk work (e.Unproven), and such a standby could take over:
// the holder's disk may be why the standbys do not confirm, and the protection of writes would end just before the
// failover. The request is granted if the holder is configured never to step down for trouble (its grace is 0).
func (a *Arbiter) refusesEmptySet(now Time, e ConfirmersAsked) bool {
	neverStepsDown := a.lastAck != 0 && a.grace <= 0
	return e.Unproven && len(e.Set.Members) == 0 && !neverStepsDown && !offKeepLastConfirmer && a.prefersConfirmer(now) // off… is a test control
}
