package lease

import "time"

// Unlimited is the [Policy.MaxFailovers] with which a backoff damps flapping, and no number stops a failover.
const Unlimited = -1

// extraWait returns how much longer than S3 demands a silent holder is waited for. A person's request skips it.
func (a *Arbiter) extraWait() time.Duration {
	switch {
	case a.requested != nil:
		return 0
	case a.restartsAt != 0:
		return a.tm.Restart()
	case a.suspectsItself():
		return max(a.tm.suspicion(), a.backoff(a.heardAt()))
	}
	return a.backoff(a.heardAt())
}

// backoff is [Timings.Patience] after two automatic failovers within an hour, and doubles with each further one. It is
// bounded, so a dead master is always replaced.
func (a *Arbiter) backoff(now Time) time.Duration {
	n, _ := a.recentFailovers(now)
	if a.policy.MaxFailovers != Unlimited || n < 2 {
		return 0
	}
	return min(a.tm.Patience()<<min(n-2, 3), a.tm.Restart())
}

// staysUntil returns until when a holder in trouble is not asked to step down. Two such hosts would hand the term
// to and fro.
func (a *Arbiter) staysUntil(now Time) Time {
	_, newest := a.recentFailovers(now)
	if d := a.backoff(now); d > 0 {
		return newest + 10*d
	}
	return 0
}

// recentFailovers counts the automatic failovers of the last hour that no person has acknowledged, and returns when
// the newest was.
func (a *Arbiter) recentFailovers(now Time) (n int, newest Time) {
	newest = now - time.Hour
	for term, at := range a.failovers {
		if now-at < time.Hour && term > a.fact.AcknowledgedTerm {
			n++
			newest = max(newest, at)
		}
	}
	return n, newest
}
