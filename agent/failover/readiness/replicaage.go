package readiness

import (
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
)

// replicaAge returns how old the data of this standby is. A host with the newest data of the cluster needs no replica.
func (c *Checker) replicaAge() api.CopyAge {
	if c.HasNewest() { // such as a restarted master, which gossips as a standby until it has its lease
		return api.CopyFresh
	}
	return replicaAge(c.host.Follower.Position(), c.cluster.Clock(), c.cluster.Live.Load().MaxLag)
}

// replicaAge classifies a replica as fresh, late or stale, for the gossip tag. It is coarse, since every change of a tag
// goes to all members. A stream that is idle confirms every second or two that the replica has everything.
func replicaAge(pos replica.Position, now lease.Time, maxLag time.Duration) api.CopyAge {
	switch lag := now - pos.FreshAt; {
	case !pos.Complete || pos.Unwritten != "" || pos.FreshAt == 0 || lag > maxLag:
		return api.CopyStale
	case lag > max(5*time.Second, maxLag/2):
		return api.CopyLate
	}
	return api.CopyFresh
}
