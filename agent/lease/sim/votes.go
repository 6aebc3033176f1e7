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
	return n.w.founders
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

// forgetVote plays a host that starts with an old image of its SD card. It learns that from the others, and does not
// vote until they have taken its vote away and given it a new one (quorum.Suspend). With [Config.NoMemory] it uses the
// old image.
func (n *node) forgetVote(old card) {
	r := &n.raft
	n.snapshot = 0
	if n.w.cfg.NoMemory {
		r.term = old.term
		r.voted = old.voted
		r.log = old.log
		return
	}
	n.suspended = true
	n.promisedTerm = r.term
	for _, m := range n.w.nodes {
		n.promisedIndex = max(n.promisedIndex, m.raft.commit)
	}
	r.voted = unknownVote
	r.log = nil
}

// mayForget reports whether n may lose its stored vote now. That requires that all founders vote and none is suspended,
// because no consensus survives the loss of several stores at once.
func (w *world) mayForget(n *node) bool {
	if !w.founders.has(n) {
		return false
	}
	for _, m := range w.nodes[:w.res.Hosts] {
		if m.suspended || m.voters() != w.founders {
			return false
		}
	}
	return true
}

// renewVotes has the leader take the vote from a suspended host, and give it back once the suspension has ended. It
// makes at most one change.
func (n *node) renewVotes() {
	r := &n.raft
	if r.commit < r.changed {
		return
	}
	voters := n.voters()
	online := 1
	for _, m := range n.w.nodes {
		if m != n && voters.has(m) && !m.suspended && n.hears(m) {
			online++
		}
	}
	for _, m := range n.w.nodes[:n.w.res.Hosts] {
		next := voters
		switch {
		case m == n || !n.hears(m):
		case voters.has(m) && m.suspended && 2*online > voters.size()-1:
			next = voters.without(m)
		case !voters.has(m) && n.w.founders.has(m) && !m.suspended:
			next = voters.with(m)
		}
		if next != voters {
			n.w.trace("%s changes the vote of %s", n.name, m.name)
			r.match[m.id] = 0
			r.log = append(r.log[:len(r.log):len(r.log)], entry{r.term, nil, next})
			r.changed = len(r.log)
			n.advance()
			return
		}
	}
}

// endSuspension ends the suspension of a host that has caught up with the log, and knows that it is no longer a voter.
func (n *node) endSuspension() {
	r := &n.raft
	if n.suspended && r.commit == len(r.log) && r.commit >= n.promisedIndex && r.term >= n.promisedTerm && !n.voters().has(n) {
		n.suspended = false
		n.w.trace("%s may get a vote again", n.name)
	}
}
