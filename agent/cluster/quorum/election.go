package quorum

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// election keeps two followers that lose the leader within the same moment from splitting the vote.
// In raft that costs another election timeout or two: with messages and disks of 5 to 80 ms every
// tenth election took twice as long.
//
// It only handles pre-votes: questions before an election that bind nobody. Turning one down, or
// asking again, changes which node stands for election and when, never which one may win. The
// rules:
//
//   - If two nodes ask each other, the one whose name sorts first goes on: it turns the other's
//     question down while its own is pending.
//   - A node that lets another's question pass holds its own back for a moment.
//   - A node that was refused asks again soon. Most refusals mean that the other has not missed the
//     leader yet, and a moment later it has.
type election struct {
	node string
	hold time.Duration // how long a question counts as pending

	mu        sync.Mutex
	asked     map[raft.ServerID]time.Time // time of this node's question, unless it was refused since
	holdUntil time.Time                   // until then it is another node's turn
}

func newElection(node string, hold time.Duration) *election {
	return &election{node: node, hold: hold, asked: map[raft.ServerID]time.Time{}}
}

// turn returns how long this node has to hold its question back. 0: it may ask now, and does.
func (e *election) turn(to raft.ServerID) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if wait := time.Until(e.holdUntil); wait > 0 {
		return wait
	}
	e.asked[to] = time.Now()
	return 0
}

// answered notes an answer, and reports whether a granted pre-vote may be used.
func (e *election) answered(from raft.ServerID, granted bool) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if granted && time.Until(e.holdUntil) <= 0 {
		return true
	}
	delete(e.asked, from)
	return false
}

// mayPass reports whether another node's question may reach raft.
func (e *election) mayPass(from raft.ServerID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if at, ok := e.asked[from]; ok && e.node < string(from) && time.Since(at) < e.hold {
		return false
	}
	e.holdUntil = time.Now().Add(e.hold)
	return true
}
