package quorum

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// timings holds the timeouts and intervals of raft and of the code around it. All derive from the lease TTL: an arbiter
// that dies must be replaced while the holder's lease still runs, or the control plane would stop although nothing is
// wrong with it. doc.go has the measurements behind the fractions.
type timings struct {
	heartbeat        time.Duration // a leader sends heartbeats at random intervals of one to two times this
	detection        time.Duration // a follower that heard nothing for this time stands for election
	leaderLease      time.Duration // a leader that heard no majority for this time steps down
	commit           time.Duration // an idle leader compares logs at random intervals of one to two times this
	preVotePending   time.Duration // another node's pre-vote request counts as pending for this time
	preVoteRetry     time.Duration // a node whose pre-vote request was refused asks again after this time
	prompt           time.Duration // Confirm waits this long for the voters that it asks first
	promptFor        time.Duration // a prompt answer counts for this time: two renewals, and a margin
	rpc              time.Duration // limit of a dial, and of a call whose connection has stalled
	outage           time.Duration // no election takes this long, even on slow hosts
	transferCooldown time.Duration // see the constant; 0 = any voter may be asked at any time, even an absent one
}

const (
	minTTL = 3 * time.Second
	maxTTL = 60 * time.Second
	// DefaultTTL is the lease TTL if Config has none.
	DefaultTTL = 6 * time.Second
)

// timingsFor derives the timings from a lease TTL; 0 means DefaultTTL.
func timingsFor(ttl time.Duration) (timings, error) {
	if ttl == 0 {
		ttl = DefaultTTL
	}
	if ttl < minTTL || ttl > maxTTL {
		return timings{}, fmt.Errorf("lease TTL %v: %v to %v are possible", ttl, minTTL, maxTTL)
	}
	return timings{
		heartbeat:        ttl / 24,
		detection:        ttl * 7 / 30,
		leaderLease:      ttl / 5,
		commit:           ttl / 4,
		preVotePending:   ttl / 10,
		preVoteRetry:     ttl / 40,
		prompt:           ttl / 60,
		promptFor:        ttl * 5 / 12,
		rpc:              max(ttl/4, time.Second),
		outage:           2 * ttl,
		transferCooldown: transferCooldown,
	}, nil
}

// Snapshots and the log can both be short: the log of a whole year has a few hundred entries.
const (
	snapshotEvery         = 128             // entries
	keepEntries           = 64              // entries that an absent voter can still get without a snapshot
	snapshotCheckInterval = 5 * time.Minute // interval of the check, which writes nothing
)

// config returns raft's configuration for a node.
func (t timings) config(node string) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(node)
	c.HeartbeatTimeout = t.detection
	c.ElectionTimeout = t.detection
	c.LeaderLeaseTimeout = t.leaderLease
	c.CommitTimeout = t.commit
	c.SnapshotThreshold = snapshotEvery
	c.TrailingLogs = keepEntries
	c.SnapshotInterval = snapshotCheckInterval
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	return c
}

// forRole returns the part of raft's configuration that depends on this node's role. raft uses one
// value for two things: a leader sends a heartbeat every HeartbeatTimeout/10, a follower stands for
// election after HeartbeatTimeout. Ten heartbeats to a timeout are four times as many as needed,
// and took 6 % of a Pi Zero's CPU. So a leader gets a longer timeout.
func (t timings) forRole(role raft.RaftState) raft.ReloadableConfig {
	timeout := t.detection
	if role == raft.Leader {
		timeout = max(10*t.heartbeat, t.leaderLease)
	}
	return raft.ReloadableConfig{
		TrailingLogs:      keepEntries,
		SnapshotInterval:  snapshotCheckInterval,
		SnapshotThreshold: snapshotEvery,
		HeartbeatTimeout:  timeout,
		ElectionTimeout:   timeout,
	}
}
