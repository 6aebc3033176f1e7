package volumelease

import (
	"encoding/json"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// This file has the holder's part of rule H6 in package hostfence. The pods of a volume need none: they are tied to
// their host, so nobody but the master can start them elsewhere.

// CheckPatience is how long a host that has its voters back waits for the master's check. It then reboots, which needs
// no proof.
const CheckPatience = 5 * time.Minute

// needsCheck reports whether the lease has ended, and no master has just found its pods in place. A check holds for
// the time between two renewals.
func (l *heldLease) needsCheck(now lease.Time, ttl time.Duration) bool {
	checked := l.Pods.CheckedAt != 0 && (now < l.Pods.CheckedAt+lease.Timings{TTL: ttl}.RenewInterval() || offCheckAge)
	return l.Pods.PodList != nil && now >= l.Deadline && !checked && !offCheck
}

// Standing describes one lease.
type Standing struct {
	Holds       bool // there is such a lease
	Endless     bool
	Ended       bool
	AwaitsCheck bool // the voters would renew it
	PodList     json.RawMessage
	At          lease.Time
}

// Standing describes the lease with a name.
func (h *Holder) Standing(name string) Standing {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.config.Clock()
	held := h.leases[name]
	if held == nil {
		return Standing{At: now}
	}
	return Standing{
		Holds:       true,
		Endless:     held.Deadline == lease.Forever,
		Ended:       now >= held.Deadline,
		AwaitsCheck: held.needsCheck(now, h.config.Timings.TTL) && held.attendance.GrantedFor(now-h.config.Timings.TTL/2) > 0,
		PodList:     held.Pods.PodList,
		At:          now,
	}
}

// Forfeit makes the end of a lease final. A lease that has not ended stays.
func (h *Holder) Forfeit(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if held := h.leases[name]; held != nil && h.config.Clock() >= held.Deadline {
		held.Moved = true
		h.applyChanges()
	}
}
