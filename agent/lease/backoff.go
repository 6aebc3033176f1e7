package lease

import "time"

// Unlimited is the value of [Policy.MaxFailovers] that sets no limit. Repeated failovers are then slowed by a backoff.
const Unlimited = -1

// extraWait returns how much longer than the end of its lease (S3) the arbiter waits for a silent holder. It waits
// longer if the holder has announced a restart, if the silence may be the arbiter's own fault, and after repeated
// failovers. It returns 0 if an operator has asked for a failover.
func (a *Arbiter) extraWait() time.Duration {
	switch {
	case a.manualFailover != nil:
		return 0
	case a.restartAnnouncedAt != 0:
		return a.timings.RestartWait()
	case a.suspectsItself():
		return max(a.timings.suspicionWait(), a.backoff(a.lastHeardAt()))
	}
	return a.backoff(a.lastHeardAt())
}

// backoff returns the extra wait after repeated failovers, if their number is [Unlimited]. It is [Timings.Patience]
// after two automatic failovers within an hour, and doubles with each further one. It is bounded, so a dead master is
// always replaced.
func (a *Arbiter) backoff(now Time) time.Duration {
	count, _ := a.recentFailovers(now)
	if a.policy.MaxFailovers != Unlimited || count < 2 {
		return 0
	}
	return min(a.timings.Patience()<<min(count-2, 3), a.timings.RestartWait())
}

// noStepDownUntil returns until when, after repeated failovers, a holder in trouble is not asked to step down; 0 =
// there is no such delay. Without it, two hosts in trouble would pass the term back and forth.
func (a *Arbiter) noStepDownUntil(now Time) Time {
	_, newest := a.recentFailovers(now)
	if delay := a.backoff(now); delay > 0 {
		return newest + 10*delay
	}
	return 0
}

// recentFailovers counts the automatic failovers of the last hour that no operator has acknowledged, and returns the
// time of the newest.
func (a *Arbiter) recentFailovers(now Time) (count int, newest Time) {
	newest = now - time.Hour
	for term, at := range a.failovers {
		if now-at < time.Hour && term > a.fact.AcknowledgedTerm {
			count++
			newest = max(newest, at)
		}
	}
	return count, newest
}
