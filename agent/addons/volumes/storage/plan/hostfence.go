package plan

import (
	"time"

	"relevo.dev/relevo/agent/lease"
)

// DecideHostFence reports whether the lease of a whole host is worth revoking, by the rules for a volume. With revoked
// it reports whether the host is silent for good. seen needs Votes and KubeletHeard.
func DecideHostFence(host string, seen Observation, revoked bool) Decision {
	question := lease.VolumeQuestion{
		Host:      host,
		Voters:    seen.Votes.Voters,
		Witnesses: seen.Votes.Witnesses,
		LongWait:  longWait,
		Revoked:   revoked,
	}
	expiry := checkLapsed(question)
	lapse := expiry.lapse
	expiry.LastHeard = seen.Votes.At.Add(-lapse.Silent)
	const stampSlack = 2 * time.Second // A heartbeat may wait for the master's disk.
	silentFrom := expiry.LastHeard.Add(max(lapse.Covering.TTL, lapse.Covering.NotedTTL) + stampSlack)
	switch {
	case expiry.Waits():
	case seen.KubeletHeard.Err != nil:
		return Decision{Reason: ReasonProbeFailed, Err: seen.KubeletHeard.Err}
	case seen.KubeletHeard.Value.After(silentFrom): // It has booted without its agent, or its rules were removed.
		return Decision{Reason: ReasonKubeletRan, Err: kubeletRanError(host)}
	}
	if revoked {
		return expiry
	}
	return checkNotReturning(expiry, seen, longWait)
}
