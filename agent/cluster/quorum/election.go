package quorum

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// election keeps two followers that lose the leader at the same moment from splitting the vote. In raft a split costs
// another election timeout or two: with delays of 5 to 80 ms for messages and disks, every tenth election took twice as
// long.
//
// It handles only pre-votes, the non-binding requests that precede an election. Refusing or repeating a pre-vote
// changes which node stands for election and when, never which node may win. The rules:
//
//   - If two nodes ask each other, the node whose name sorts first goes on: it refuses the other's request while its
//     own is pending.
//   - A node that lets another node's request through holds its own request back for a moment.
//   - A node that was refused asks again soon. Most refusals mean that the other node has not missed the leader yet,
//     and a moment later it has.
type election struct {
	node       string
	pendingFor time.Duration // how long a request counts as pending

	mu        sync.Mutex
	askedAt   map[raft.ServerID]time.Time // when this node asked each voter, unless it was refused since
	holdUntil time.Time                   // until then it is another node's turn
}

func newElection(node string, pendingFor time.Duration) *election {
	return &election{node: node, pendingFor: pendingFor, askedAt: map[raft.ServerID]time.Time{}}
}

// takeTurn returns how long this node has to hold back its pre-vote request to a voter. If it returns 0, the request
// counts as sent, and the caller must send it now.
func (e *election) takeTurn(to raft.ServerID) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	if wait := time.Until(e.holdUntil); wait > 0 {
		return wait
	}
	e.askedAt[to] = time.Now()
	return 0
}

// noteAnswer records a voter's answer to a pre-vote request, and reports whether it counts as granted. A grant does not
// count while this node holds back to let another one stand for election.
func (e *election) noteAnswer(from raft.ServerID, granted bool) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if granted && time.Until(e.holdUntil) <= 0 {
		return true
	}
	delete(e.askedAt, from)
	return false
}

// mayPass reports whether another node's pre-vote request may reach raft. It may not if both nodes are asking each
// other and this node's name sorts first. If it may, that node has its turn, and this node holds its own requests back
// for a moment, so that they do not split the vote.
func (e *election) mayPass(from raft.ServerID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if at, ok := e.askedAt[from]; ok && e.node < string(from) && time.Since(at) < e.pendingFor {
		return false
	}
	e.holdUntil = time.Now().Add(e.pendingFor)
	return true
}
