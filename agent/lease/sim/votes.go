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

// spent stands for a vote that may have been given, nobody knows to whom.
const spent = 1 << 10

// forgets plays a host that starts with an older card than the one that it promised with. It learns that
// from the others, and does not vote until they have taken its vote and given it another (quorum.Suspend).
func (n *node) forgets(old card) {
	r := &n.raft
	n.snapshot = 0
	if n.w.cfg.NoMemory {
		r.term = old.term
		r.voted = old.voted
		r.log = old.log
		return
	}
	n.suspended = true
	n.promised = r.term
	for _, m := range n.w.nodes {
		n.reach = max(n.reach, m.raft.commit)
	}
	r.voted = spent
	r.log = nil
}

// mayForget reports whether n may forget its vote without a loss that no consensus survives: the others
// have all votes, and nothing was forgotten that is not renewed yet.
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

// renewVotes has the leader take the vote of a host that forgot it, and give it another later.
func (n *node) renewVotes() {
	r := &n.raft
	if r.commit < r.changed {
		return
	}
	is := n.voters()
	there := 1
	for _, m := range n.w.nodes {
		if m != n && is.has(m) && !m.suspended && n.hears(m) {
			there++
		}
	}
	for _, m := range n.w.nodes[:n.w.res.Hosts] {
		next := is
		switch {
		case m == n || !n.hears(m):
		case is.has(m) && m.suspended && 2*there > is.size()-1:
			next = is.without(m)
		case !is.has(m) && n.w.founders.has(m) && !m.suspended:
			next = is.with(m)
		}
		if next != is {
			n.w.trace("%s changes the vote of %s", n.name, m.name)
			r.match[m.id] = 0
			r.log = append(r.log[:len(r.log):len(r.log)], entry{r.term, nil, next})
			r.changed = len(r.log)
			n.advance()
			return
		}
	}
}

// endSuspension lets a host want a vote again that knows all that was agreed on, and that it has none.
func (n *node) endSuspension() {
	r := &n.raft
	if n.suspended && r.commit == len(r.log) && r.commit >= n.reach && r.term >= n.promised && !n.voters().has(n) {
		n.suspended = false
		n.w.trace("%s may get a vote again", n.name)
	}
}
