package sim

import (
	"math/bits"
	"slices"
	"strconv"
)

// hostSet is a set of hosts, one bit for each.
type hostSet uint16

func (s hostSet) has(n *node) bool        { return s>>n.id&1 != 0 }
func (s hostSet) with(n *node) hostSet    { return s | 1<<n.id }
func (s hostSet) without(n *node) hostSet { return s &^ (1 << n.id) }
func (s hostSet) size() int               { return bits.OnesCount16(uint16(s)) }
func (s hostSet) String() string          { return strconv.Itoa(int(s)) }

// voters returns who votes, as far as n knows.
func (n *node) voters() hostSet {
	if k := len(n.raft.log); k > 0 {
		return n.raft.log[k-1].voters
	}
	return n.w.initialVoters
}

// hears reports whether the leader n has heard from m lately.
func (n *node) hears(m *node) bool { return n.clock()-n.raft.heard[m.id] < n.w.electionMin() }

// card is what the disk of a voter holds of its vote.
type card struct {
	term  uint64
	voted int
	log   []entry
}

func (n *node) card() card { return card{n.raft.term, n.raft.voted, slices.Clone(n.raft.log)} }

// unknownVote stands for a vote that may have been given, to an unknown candidate.
const unknownVote = 1 << 10

// forgetVote plays a voter that starts with an old image of its SD card. The other voters tell it so. It drops its log,
// and does not vote until the leader has made it a non-voter and then a voter again (quorum.Suspend). With
// [Config.NoMemory] it votes with the old image instead.
func (n *node) forgetVote(old card) {
	r := &n.raft
	n.snapshot = 0
	if n.w.cfg.NoMemory {
		r.term = old.term
		r.voted = old.voted
		r.log = old.log
		return
	}
	n.voteSuspended = true
	n.promisedTerm = r.term
	for _, m := range n.w.nodes {
		n.promisedIndex = max(n.promisedIndex, m.raft.commit)
	}
	r.voted = unknownVote
	r.log = nil
}

// mayForget reports whether a fault may destroy the stored vote of n now. That requires that n and all other initial
// voters still vote, and none is recovering from such a loss, because no consensus survives the loss of several stores
// at once.
func (w *world) mayForget(n *node) bool {
	if !w.initialVoters.has(n) {
		return false
	}
	for _, m := range w.nodes[:w.result.Hosts] {
		if m.voteSuspended || m.voters() != w.initialVoters {
			return false
		}
	}
	return true
}

// renewVotes has the leader restore a voter that has lost its stored vote, in two changes. It first makes that host a
// non-voter, if the others remain a majority. When the host has caught up, it makes it a voter again. Each call makes
// at most one change.
func (n *node) renewVotes() {
	r := &n.raft
	if r.commit < r.changed {
		return // the last change of the voters is not committed yet
	}
	voters := n.voters()
	online := 1
	for _, m := range n.w.nodes {
		if m != n && voters.has(m) && !m.voteSuspended && n.hears(m) {
			online++
		}
	}
	for _, m := range n.w.nodes[:n.w.result.Hosts] {
		next := voters
		switch {
		case m == n || !n.hears(m):
		case voters.has(m) && m.voteSuspended && 2*online > voters.size()-1:
			next = voters.without(m)
		case !voters.has(m) && n.w.initialVoters.has(m) && !m.voteSuspended:
			next = voters.with(m)
		}
		if next != voters {
			n.w.trace("%s changes the vote of %s", n.name, m.name)
			r.match[m.id] = 0
			r.log = append(r.log[:len(r.log):len(r.log)], entry{r.term, nil, next})
			r.changed = len(r.log)
			n.advanceCommit()
			return
		}
	}
}

// endSuspension lets a host that has lost its stored vote get a new one: once it knows that it is no longer a voter,
// and has caught up with the raft term and the entries that it had before.
func (n *node) endSuspension() {
	r := &n.raft
	caughtUp := r.commit == len(r.log) && r.commit >= n.promisedIndex && r.term >= n.promisedTerm
	if n.voteSuspended && caughtUp && !n.voters().has(n) {
		n.voteSuspended = false
		n.w.trace("%s may get a vote again", n.name)
	}
}
