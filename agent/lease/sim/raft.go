package sim

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// raft is a small, ordinary Raft. It can lose leaders, split votes, keep uncommitted entries,
// and let an old leader believe that it still leads. Its timings grow with the lease, as those of
// the real one do (package quorum).
type raft struct {
	// On disk.
	term  uint64
	voted int
	log   []entry
	// Lost in a crash.
	role      int // follower, candidate, leader
	leader    int
	commit    int
	applied   lease.Fact
	match     []int
	heard     []time.Duration // when each follower last answered, on the local clock
	deadline  time.Duration   // when an election is due, on the local clock
	ledTerm   uint64          // the raft term for which the Arbiter got Led; 0 = none
	barrier   int
	changed   int                   // log index of the newest change of the voters; one at a time
	waiting   map[int]func(ok bool) // by log index
	unwritten []func()              // proposals that wait for a disk that hangs
	tick      func()                // n.tickRaft, allocated once
}

type entry struct {
	term   uint64
	op     func(*lease.Fact) bool // nil = barrier
	voters hostSet                // from this entry on
}

const (
	follower = iota
	candidate
	leader
)

// electionMin is the time without contact after which a leader steps down, and a follower may stand.
func (w *world) electionMin() time.Duration { return w.tm.TTL / 5 }

// heartbeat is the longest pause between two of them.
func (w *world) heartbeat() time.Duration { return max(w.tm.TTL/20, 250*time.Millisecond) }

func (n *node) resetElection() {
	n.raft.deadline = n.clock() + n.w.between(n.w.electionMin(), 2*n.w.electionMin())
}

// tickRaft sends heartbeats or asks for votes, on the node's own clock.
func (n *node) tickRaft() {
	r := &n.raft
	half := n.w.heartbeat() / 2
	n.afterLocal(half+n.w.between(0, half), r.tick)
	if !n.voters().has(n) || n.suspended || n.votesStalled() {
		return
	}
	switch {
	case r.role == leader:
		fresh := 1
		for _, m := range n.w.nodes {
			if m != n && n.voters().has(m) && n.hears(m) {
				fresh++
			}
		}
		if fresh <= n.voters().size()/2 {
			n.becomeFollower(r.term, -1)
			return
		}
		n.renewVotes()
		n.replicate()
	case n.clock() < r.deadline:
	case (n.firewall || n.w.cfg.RealVoters) && n.losesPreVote():
		r.leader = -1
		n.resetElection()
	default:
		n.stand(false)
	}
}

// stand asks for votes. transfer tells that the leader has asked for that.
func (n *node) stand(transfer bool) {
	r := &n.raft
	r.term++
	r.role = candidate
	r.voted = n.id
	r.leader = -1
	n.resetElection()
	n.w.trace("%s asks for votes, raft term %d", n.name, r.term)
	term := r.term
	last := len(r.log)
	lastTerm := n.lastTerm()
	for _, m := range n.w.nodes {
		if m != n && n.voters().has(m) && n.calls(m, overRaft) {
			n.w.send(n, m, func() { m.askVote(n, term, last, lastTerm, transfer) })
		}
	}
}

func (n *node) lastTerm() uint64 {
	if len(n.raft.log) == 0 {
		return 0
	}
	return n.raft.log[len(n.raft.log)-1].term
}

func (n *node) hasLeader() bool {
	r := &n.raft
	return r.role == leader || (r.leader >= 0 && n.clock() < r.deadline-n.w.electionMin()/2)
}

func (n *node) hasNewerLog(last int, lastTerm uint64) bool {
	return n.lastTerm() > lastTerm || (n.lastTerm() == lastTerm && len(n.raft.log) > last)
}

func (n *node) askVote(from *node, term uint64, last int, lastTerm uint64, transfer bool) {
	r := &n.raft
	// A voter that hears from a leader ignores other candidates.
	if n.suspended || n.votesStalled() || (n.hasLeader() && !transfer) {
		return
	}
	if term > r.term {
		n.becomeFollower(term, -1)
	}
	ok := term == r.term && (r.voted < 0 || r.voted == from.id) && !n.hasNewerLog(last, lastTerm)
	if ok {
		r.voted = from.id
		n.resetElection()
		n.w.send(n, from, func() {
			if from.raft.role == candidate && from.raft.term == term {
				if from.countVotes(n.id, term) > from.voters().size()/2 {
					from.becomeLeader()
				}
			}
		})
	}
}

// countVotes counts each voter once, even if the network delivered its vote twice.
func (n *node) countVotes(id int, term uint64) int {
	if n.votedBy == nil || n.votesFor != term {
		n.votedBy = map[int]bool{n.id: true}
		n.votesFor = term
	}
	n.votedBy[id] = true
	return len(n.votedBy)
}

func (n *node) becomeLeader() {
	r := &n.raft
	n.w.trace("%s leads in raft term %d", n.name, r.term)
	r.role = leader
	r.leader = n.id
	r.match = make([]int, len(n.w.nodes))
	r.heard = make([]time.Duration, len(n.w.nodes))
	for i := range r.heard {
		r.heard[i] = n.clock()
	}
	r.waiting = map[int]func(bool){}
	r.log = append(r.log, entry{r.term, nil, n.voters()})
	r.barrier = len(r.log)
	r.changed = len(r.log)
	n.advance()
	n.replicate()
	n.stepHolder(lease.ArbiterKnown{})
}

func (n *node) becomeFollower(term uint64, leaderID int) {
	r := &n.raft
	if term > r.term {
		r.term = term
		r.voted = -1
	}
	if r.role == leader {
		n.w.trace("%s leads no more", n.name)
		r.waiting = nil
		r.unwritten = nil
	}
	another := leaderID >= 0 && leaderID != r.leader
	r.role = follower
	r.leader = leaderID
	n.resetElection()
	if r.ledTerm != 0 {
		r.ledTerm = 0
		n.stepArbiter(lease.Lost{})
	}
	if another {
		n.stepHolder(lease.ArbiterKnown{})
	}
}

// message holds what hosts send all the time. It is one of three: a leader's whole log, a
// ballot, or the report of a candidate. The simulated log is short, and the simulation is about
// what each host believes, not about how logs are matched.
type message struct {
	term   uint64
	log    []entry
	commit int
	sent   time.Duration
	*ballot
	report lease.Event
}

func (n *node) replicate() {
	r := &n.raft
	e := &message{term: r.term, log: r.log[:len(r.log):len(r.log)], commit: r.commit, sent: n.clock()}
	for _, m := range n.w.nodes {
		if m != n && n.calls(m, overRaft) {
			n.w.sendMessage(n, m, (*node).onReplicate, e)
		}
	}
}

func (n *node) onReplicate(from *node, e *message) {
	r := &n.raft
	if n.votesStalled() || (n.firewall && !from.calls(n, overRaft)) { // its connection may have ended on the way
		return
	}
	if e.term < r.term {
		theirs := r.term
		n.w.send(n, from, func() {
			if theirs > from.raft.term {
				from.becomeFollower(theirs, -1)
			}
		})
		return
	}
	n.heardLeader = n.clock()
	n.becomeFollower(e.term, from.id)
	// Never shorten what a later message of the same leader has already brought.
	if len(e.log) >= len(r.log) || r.log[len(e.log)-1].term != e.term || r.log[len(r.log)-1].term != e.term {
		r.log = e.log
	}
	if e.commit > r.commit && e.commit <= len(r.log) {
		r.commit = e.commit
		n.apply()
	}
	n.endSuspension()
	n.w.sendMessage(n, from, (*node).onReplicated, e)
}

// onReplicated records that a follower has the log of e.
func (n *node) onReplicated(by *node, e *message) {
	r := &n.raft
	if r.role != leader || r.term != e.term {
		return
	}
	r.heard[by.id] = max(r.heard[by.id], e.sent)
	if len(e.log) > r.match[by.id] {
		r.match[by.id] = len(e.log)
		n.advance()
	}
}

// advance commits the entries that a majority of the voters has.
func (n *node) advance() {
	r := &n.raft
	have := []int{len(r.log)}
	for _, m := range n.w.nodes {
		if m != n && n.voters().has(m) {
			have = append(have, r.match[m.id])
		}
	}
	slices.Sort(have)
	c := have[(len(have)-1)/2]
	if c > r.commit && r.log[c-1].term == r.term {
		r.commit = c
		n.apply()
		n.replicate()
	}
}

// apply gives the committed state to the machines, as the real state machine of Raft does.
func (n *node) apply() {
	r := &n.raft
	for n.appliedTo < r.commit {
		e := r.log[n.appliedTo]
		n.appliedTo++
		ok := true
		if e.op != nil {
			f := r.applied
			ok = e.op(&f)
			if ok {
				r.applied = f
				n.w.onCommitted(n, f)
			}
		}
		if done := r.waiting[n.appliedTo]; done != nil {
			delete(r.waiting, n.appliedTo)
			done(ok)
		}
	}
	f := r.applied
	f.Voters = n.voters().size()
	f.Electorate = n.voters().String()
	n.onFact(f)
	if r.role == leader && r.ledTerm == 0 && r.commit >= r.barrier {
		r.ledTerm = r.term
		n.stepArbiter(lease.Led{})
	}
}

// propose appends an entry. done is called if the entry is committed while this host leads.
func (n *node) propose(op func(*lease.Fact) bool, done func(ok bool)) {
	r := &n.raft
	if r.role == leader && n.disk.fault == diskHung {
		r.unwritten = append(r.unwritten, func() { n.propose(op, done) })
	}
	if r.role != leader || n.disk.fault != diskSound {
		return
	}
	r.log = append(r.log[:len(r.log):len(r.log)], entry{r.term, op, n.voters()})
	if done != nil {
		r.waiting[len(r.log)] = done
	}
	n.advance()
	n.replicate()
}

// finishWrites ends the proposals that have waited for the disk. The real Raft never drops one and goes on leading.
func (n *node) finishWrites() {
	unwritten := n.raft.unwritten
	n.raft.unwritten = nil
	for _, write := range unwritten {
		write()
	}
}
