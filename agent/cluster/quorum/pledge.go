package quorum

import (
	"time"

	"github.com/hashicorp/raft"
)

// A voter uses the two methods below to decide whether to give a pledge (rule S10 in package lease). Neither waits for
// raft's main loop, which may be waiting for the disk.

// CaughtUp reports whether this node may vote, and has applied every command that its log held at the start. Only then
// does its state include all that an earlier process of this agent may have known, and only then may it give a pledge
// (rule S10 in package lease).
func (q *Quorum) CaughtUp() bool {
	return q.restrictions.mayVote() && q.fsm.applied.Load() >= q.lastCommandAtStart
}

// HeardArbiter returns the arbiter if that is another node, this node has heard from it within an election timeout, and
// this node has applied its whole log. Otherwise it returns "". A voter that hears an arbiter refers the holder to it,
// instead of giving a pledge.
func (q *Quorum) HeardArbiter() string {
	if q.raft.State() != raft.Follower || time.Since(q.raft.LastContact()) >= q.times.detection || q.raft.AppliedIndex() < q.raft.LastIndex() {
		return ""
	}
	return q.Leader()
}

// lastCommand returns the index of the last command that no snapshot contains; 0 = there is none.
func (s *store) lastCommand() (uint64, error) {
	snapshotIndex, err := s.newestSnapshot()
	if err != nil {
		return 0, err
	}
	index, err := s.logs.LastIndex()
	for ; err == nil && index > snapshotIndex; index-- {
		var entry raft.Log
		if err = s.logs.GetLog(index, &entry); err == nil && entry.Type == raft.LogCommand {
			return index, nil
		}
	}
	return 0, err
}
