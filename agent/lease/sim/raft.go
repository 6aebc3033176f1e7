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
	heard     []time.Duration       // when each follower last answered, on the local clock
	deadline  time.Duration         // when an election is due, on the local clock
	ledTerm   uint64                // the raft term for which the Arbiter got Led; 0 = none
	barrier   int                   // log index of the leader's first entry; it acts once that is committed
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

// electionMin returns the time without contact after which a leader steps down, and a follower may stand for election.
func (w *world) electionMin() time.Duration { return w.timings.TTL / 5 }

// heartbeat returns the longest pause between two heartbeats.
func (w *world) heartbeat() time.Duration { return max(w.timings.TTL/20, 250*time.Millisecond) }

// resetElection sets the time of this host's next election to a random one or two timeouts from now.
func (n *node) resetElection() {
	n.raft.deadline = n.clock() + n.w.randomDuration(n.w.electionMin(), 2*n.w.electionMin())
}

// tickRaft is raft's timer, and repeats on the node's own clock. A leader sends heartbeats, or steps down if it hears
// no majority. Any other voter stands for election when its timeout has passed.
func (n *node) tickRaft() {
	r := &n.raft
	half := n.w.heartbeat() / 2
	n.afterLocal(half+n.w.randomDuration(0, half), r.tick)
	if !n.voters().has(n) || n.voteSuspended || n.votesStalled() {
		return
	}
	switch {
	case r.role == leader:
		heard := 1
		for _, m := range n.w.nodes {
			if m != n && n.voters().has(m) && n.hears(m) {
				heard++
			}
		}
		if heard <= n.voters().size()/2 {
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
		n.standForElection(false)
	}
}

// standForElection begins an election. transfer means that the leader has asked for it, so that the voters vote
// although they hear that leader.
func (n *node) standForElection(transfer bool) {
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
		if m != n && n.voters().has(m) && n.passesFirewall(m, overRaft) {
			n.w.send(n, m, func() { m.askVote(n, term, last, lastTerm, transfer) })
		}
	}
}

// lastTerm returns the raft term of the last entry of the log, or 0 if the log is empty.
func (n *node) lastTerm() uint64 {
	if len(n.raft.log) == 0 {
		return 0
	}
	return n.raft.log[len(n.raft.log)-1].term
}

// hasLeader reports whether this host leads, or has recently heard from a leader.
func (n *node) hasLeader() bool {
	r := &n.raft
	return r.role == leader || (r.leader >= 0 && n.clock() < r.deadline-n.w.electionMin()/2)
}

// hasNewerLog reports whether this host's log is newer than one of length last that ends in lastTerm.
func (n *node) hasNewerLog(last int, lastTerm uint64) bool {
	return n.lastTerm() > lastTerm || (n.lastTerm() == lastTerm && len(n.raft.log) > last)
}

// askVote handles a candidate's request for a vote. A refusal is not sent.
func (n *node) askVote(from *node, term uint64, last int, lastTerm uint64, transfer bool) {
	r := &n.raft
	// A voter that hears from a leader ignores other candidates.
	if n.voteSuspended || n.votesStalled() || (n.hasLeader() && !transfer) {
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

// countVotes adds the vote of the host id in a raft term, and returns how many votes this host has in that term,
// including its own. Each voter counts once, even if the network delivered its vote twice.
func (n *node) countVotes(id int, term uint64) int {
	if n.votedBy == nil || n.votesFor != term {
		n.votedBy = map[int]bool{n.id: true}
		n.votesFor = term
	}
	n.votedBy[id] = true
	return len(n.votedBy)
}

// becomeLeader makes this host the raft leader. It appends an empty entry, the barrier; the Arbiter begins to act when
// that is committed.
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
	n.advanceCommit()
	n.replicate()
	n.stepHolder(lease.ArbiterKnown{})
}

// becomeFollower makes this host follow leaderID (-1 = nobody) in a raft term. It tells the Arbiter if that was acting,
// and the Holder if the leader is new.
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
	isNewLeader := leaderID >= 0 && leaderID != r.leader
	r.role = follower
	r.leader = leaderID
	n.resetElection()
	if r.ledTerm != 0 {
		r.ledTerm = 0
		n.stepArbiter(lease.Lost{})
	}
	if isNewLeader {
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

// replicate sends the leader's whole log to every other host. It also serves as the heartbeat.
func (n *node) replicate() {
	r := &n.raft
	msg := &message{term: r.term, log: r.log[:len(r.log):len(r.log)], commit: r.commit, sent: n.clock()}
	for _, m := range n.w.nodes {
		if m != n && n.passesFirewall(m, overRaft) {
			n.w.sendMessage(n, m, (*node).onReplicate, msg)
		}
	}
}

// onReplicate has a follower adopt the leader's log, and apply what is committed. A leader of an older raft term is
// told the newer term instead.
func (n *node) onReplicate(from *node, msg *message) {
	r := &n.raft
	if n.votesStalled() || (n.firewall && !from.passesFirewall(n, overRaft)) { // its connection may have ended on the way
		return
	}
	if msg.term < r.term {
		newerTerm := r.term
		n.w.send(n, from, func() {
			if newerTerm > from.raft.term {
				from.becomeFollower(newerTerm, -1)
			}
		})
		return
	}
	n.heardLeader = n.clock()
	n.becomeFollower(msg.term, from.id)
	// Never shorten what a later message of the same leader has already brought.
	if len(msg.log) >= len(r.log) || r.log[len(msg.log)-1].term != msg.term || r.log[len(r.log)-1].term != msg.term {
		r.log = msg.log
	}
	if msg.commit > r.commit && msg.commit <= len(r.log) {
		r.commit = msg.commit
		n.apply()
	}
	n.endSuspension()
	n.w.sendMessage(n, from, (*node).onReplicated, msg)
}

// onReplicated records that a follower has the log of msg.
func (n *node) onReplicated(by *node, msg *message) {
	r := &n.raft
	if r.role != leader || r.term != msg.term {
		return
	}
	r.heard[by.id] = max(r.heard[by.id], msg.sent)
	if len(msg.log) > r.match[by.id] {
		r.match[by.id] = len(msg.log)
		n.advanceCommit()
	}
}

// advanceCommit commits the entries that a majority of the voters has.
func (n *node) advanceCommit() {
	r := &n.raft
	lengths := []int{len(r.log)}
	for _, m := range n.w.nodes {
		if m != n && n.voters().has(m) {
			lengths = append(lengths, r.match[m.id])
		}
	}
	slices.Sort(lengths)
	majorityHas := lengths[(len(lengths)-1)/2]
	if majorityHas > r.commit && r.log[majorityHas-1].term == r.term {
		r.commit = majorityHas
		n.apply()
		n.replicate()
	}
}

// apply applies the committed entries, answers their proposers, and passes the resulting state to the Arbiter and the
// Holder. A new leader's Arbiter begins to act once its first entry, the barrier, is committed.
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

// propose appends op to the log, if this host leads and its disk works. With a disk that hangs, the proposal waits for
// [node.finishWrites]. done is called with the result of op if the entry is committed while this host leads.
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
	n.advanceCommit()
	n.replicate()
}

// finishWrites appends the proposals that have waited for a disk that hung. They must not be dropped, because the real
// Raft never drops a proposal and goes on leading.
func (n *node) finishWrites() {
	unwritten := n.raft.unwritten
	n.raft.unwritten = nil
	for _, write := range unwritten {
		write()
	}
}
