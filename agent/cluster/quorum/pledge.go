package quorum

import (
	"time"

	"github.com/hashicorp/raft"
)

// These tell a voter whether to give a pledge (S10 in package lease). Neither waits for raft's loop, which may be
// waiting for the disk.

// CaughtUp reports whether this node may vote, and its state has all that an earlier process can have applied.
func (q *Quorum) CaughtUp() bool { return q.gate.votes() && q.fsm.applied.Load() >= q.owed }

// HeardArbiter returns another node that is the arbiter, was heard a moment ago, and is ready; "" = there is none.
func (q *Quorum) HeardArbiter() string {
	if q.raft.State() != raft.Follower || time.Since(q.raft.LastContact()) >= q.times.detect || q.raft.AppliedIndex() < q.raft.LastIndex() {
		return ""
	}
	return q.Leader()
}

// lastCommand returns the index of the last command that no snapshot contains; 0 = there is none.
func (s *store) lastCommand() (uint64, error) {
	snapshot, err := s.newestSnapshot()
	if err != nil {
		return 0, err
	}
	i, err := s.logs.LastIndex()
	for ; err == nil && i > snapshot; i-- {
		var entry raft.Log
		if err = s.logs.GetLog(i, &entry); err == nil && entry.Type == raft.LogCommand {
			return i, nil
		}
	}
	return 0, err
}
