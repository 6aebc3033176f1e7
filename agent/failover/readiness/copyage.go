package readiness

import (
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
)

// copyAge returns how old the data of this standby is. A host with the newest data of the cluster needs no copy.
func (c *Checker) copyAge() api.CopyAge {
	if c.HasNewest() { // the first tags are older than raft
		return api.CopyFresh
	}
	return copyAge(c.host.Follower.Position(), c.cluster.Clock(), c.cluster.Live.Load().MaxLag)
}

// copyAge returns how old the copy is, for the gossip tag. It is coarse, since every change of a tag goes
// to all members. A stream that is idle confirms every second or two that the copy has everything.
func copyAge(pos replica.Position, now lease.Time, maxLag time.Duration) api.CopyAge {
	switch lag := now - pos.FreshAt; {
	case !pos.Complete || pos.Unwritten != "" || pos.FreshAt == 0 || lag > maxLag:
		return api.CopyStale
	case lag > max(5*time.Second, maxLag/2):
		return api.CopyLate
	}
	return api.CopyFresh
}
