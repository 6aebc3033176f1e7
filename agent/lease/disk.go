package lease

import "time"

// This file has the rules D1 to D4, for a holder whose disk fails while its agent lives on.
//
//	D1  A replica is behind by the writes that it lacks. A confirmer lacks none, and the lag of any other
//	    standby ends where the writes of H did.
//	D2  A asks such a holder to step down in any phase, if a standby is ready and enough voters can store a term.
//	D3  H does not renew while it waits for units that may never end. The lease runs out, and S9 silences them.
//	D4  The last confirmer stays in the set while it could take over, until H has seen its own disk work.
//	    Otherwise H would acknowledge the writes that it could not read back for its standbys.

// Disk reports to a Holder whether the disk of its host has failed.
type Disk struct{ Failed bool }

func (Disk) event() {}

// abandons reports whether the holder lets its lease run out (D3).
func (h *Holder) abandons(now Time) bool {
	return h.phase == Stopping && (h.diskFailed || now >= h.abandonAt) && !offAbandon
}

// abandoned reports whether that has happened. Nothing is urgent from then on.
func (h *Holder) abandoned(now Time) bool {
	return h.abandons(now) && h.diskFailed && now >= h.deadline
}

// lag returns how far a replica is behind: the time from the moment at which it was last complete until the master
// last could write. known is false if either moment is unknown.
func (a *Arbiter) lag(r report) (lag time.Duration, known bool) {
	if r.FreshAge < 0 || a.lastServingAck == 0 {
		return 0, false
	}
	lastWrite := a.lastServingAck
	if !offLagEnds {
		lastWrite -= a.stalledFor
	}
	return max(0, lastWrite-(r.at-r.FreshAge)), true
}

// isCurrent reports whether a replica is known to be new enough (D1).
func (a *Arbiter) isCurrent(r report) bool {
	lag, known := a.lag(r)
	withinMaxLag := known && lag <= a.policy.MaxLag
	return withinMaxLag || (a.hasAll(r) && !offLagEnds)
}

// isReady reports whether a candidate could take over. A stream that has stalled is no obstacle if the master's disk
// is the cause, or if it holds back no acknowledged write.
func (a *Arbiter) isReady(r report) bool {
	harmlessStall := r.Reason == ReasonStalled && (a.stalledFor > 0 || a.hasAll(r))
	return r.Ready || harmlessStall
}

// keepsConfirmers reports whether a request would end the protection of writes just before a takeover (D4).
func (a *Arbiter) keepsConfirmers(now Time, e ConfirmersAsked) bool {
	staysForEver := a.lastAck != 0 && a.grace <= 0
	return e.Unproven && len(e.Set.Members) == 0 && !staysForEver && !offUnproven && a.prefersConfirmer(now)
}
