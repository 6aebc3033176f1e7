package quorum

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// timings holds the clocks of raft and of the code around it. All derive from the lease TTL: an
// arbiter that dies must be replaced while the holder's lease still runs, or the control plane
// would stop although nothing is wrong with it. doc.go has the measurements behind the fractions.
type timings struct {
	heartbeat    time.Duration // a leader sends a heartbeat every heartbeat to 2×heartbeat (raft draws)
	detect       time.Duration // a follower that heard nothing for this time stands for election
	lease        time.Duration // a leader that heard no majority for this time steps down
	commit       time.Duration // an idle leader compares logs every commit to 2×commit
	hold         time.Duration // another node's question before an election counts as pending for this time
	retry        time.Duration // a node that was refused asks again after this time
	prompt       time.Duration // Confirm waits this long for the voters that it asks first
	promptFor    time.Duration // a prompt answer counts for this time: two renewals, and a margin
	rpc          time.Duration // limit of a dial, and of a call whose connection has stalled
	outage       time.Duration // no election takes this long, even on slow hosts
	transferRest time.Duration // see transferRest; 0 = every voter may be asked at any time, even an absent one
}

const (
	minTTL = 3 * time.Second
	maxTTL = 60 * time.Second
	// DefaultTTL is the lease TTL if Config has none.
	DefaultTTL = 6 * time.Second
)

func timingsFor(ttl time.Duration) (timings, error) {
	if ttl == 0 {
		ttl = DefaultTTL
	}
	if ttl < minTTL || ttl > maxTTL {
		return timings{}, fmt.Errorf("lease TTL %v: %v to %v are possible", ttl, minTTL, maxTTL)
	}
	return timings{
		heartbeat:    ttl / 24,
		detect:       ttl * 7 / 30,
		lease:        ttl / 5,
		commit:       ttl / 4,
		hold:         ttl / 10,
		retry:        ttl / 40,
		prompt:       ttl / 60,
		promptFor:    ttl * 5 / 12,
		rpc:          max(ttl/4, time.Second),
		outage:       2 * ttl,
		transferRest: transferRest,
	}, nil
}

// Snapshots and the log can both be short: the log of a whole year has a few hundred entries.
const (
	snapshotEvery     = 128             // entries
	keepEntries       = 64              // entries that an absent voter can still get without a snapshot
	snapshotLookAfter = 5 * time.Minute // interval of the check, which writes nothing
)

// config returns raft's configuration for a node.
func (t timings) config(node string) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(node)
	c.HeartbeatTimeout = t.detect
	c.ElectionTimeout = t.detect
	c.LeaderLeaseTimeout = t.lease
	c.CommitTimeout = t.commit
	c.SnapshotThreshold = snapshotEvery
	c.TrailingLogs = keepEntries
	c.SnapshotInterval = snapshotLookAfter
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	return c
}

// forRole returns the part of raft's configuration that depends on this node's role. raft uses one
// value for two things: a leader sends a heartbeat every HeartbeatTimeout/10, a follower stands for
// election after HeartbeatTimeout. Ten heartbeats to a timeout are four times as many as needed,
// and took 6 % of a Pi Zero's CPU. So a leader gets a longer timeout.
func (t timings) forRole(role raft.RaftState) raft.ReloadableConfig {
	timeout := t.detect
	if role == raft.Leader {
		timeout = max(10*t.heartbeat, t.lease)
	}
	return raft.ReloadableConfig{
		TrailingLogs:      keepEntries,
		SnapshotInterval:  snapshotLookAfter,
		SnapshotThreshold: snapshotEvery,
		HeartbeatTimeout:  timeout,
		ElectionTimeout:   timeout,
	}
}
