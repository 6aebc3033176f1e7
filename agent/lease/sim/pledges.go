package sim

import (
	"math/bits"
	"slices"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// pledgesEagerly reports whether voters pledge although they hear an arbiter. Real ones do not, but safety must not
// depend on it.
func (c Config) pledgesEagerly() bool { return c.Seed%2 == 1 && !c.RealVoters }

// level returns the feature level of the voters.
func (w *world) level() int {
	if w.cfg.NoPledges {
		return 0
	}
	return lease.Level
}

// askPledges asks every voter for a pledge, and tells the Holder when a majority has given one. If a voter names an
// arbiter that this host does not know, it also sends a renewal there.
func (n *node) askPledges(a lease.AskPledges) {
	w := n.w
	pid := n.pid
	sent := n.clock()
	voters := n.voters()
	var pledgers uint64
	for _, m := range w.nodes {
		if !voters.has(m) || !n.passesFirewall(m, overHTTP) {
			continue
		}
		w.send(n, m, func() {
			arbiter, pledged := m.pledge(n, a.Term)
			pledged = pledged && m.voters() == voters
			w.send(m, n, func() {
				if n.pid != pid {
					return
				}
				if pledged && pledgers&(1<<m.id) == 0 {
					pledgers |= 1 << m.id
					if bits.OnesCount64(pledgers) == voters.size()/2+1 {
						w.trace("%s has the pledges of a majority", n.name)
						w.result.Pledged++
						n.stepHolder(lease.Pledged{Term: a.Term, SentAt: sent})
					}
				}
				if arbiter != nil && arbiter != w.leaderOf(n) {
					n.renew(arbiter, lease.SendRenewal{Term: a.Term, Epoch: n.holder.Fact().Epoch})
				}
			})
		})
	}
}

// pledge answers a holder's request for a pledge. A voter that hears an arbiter usually gives none, and returns that
// arbiter instead. Nor does a voter pledge that may not vote, or has not applied its log since its start.
func (n *node) pledge(holder *node, term uint64) (arbiter *node, pledged bool) {
	r := &n.raft
	hearsArbiter := r.role == follower && r.leader >= 0 && n.clock() < n.heardLeader+n.w.electionMin()
	pledgesAnyway := n.w.cfg.pledgesEagerly() || (n == holder && n.w.cfg.RealVoters)
	if hearsArbiter && !pledgesAnyway {
		return n.w.leaderOf(n), false
	}
	if n.voteSuspended || (n.appliedTo < n.lastCommandAtStart && !n.w.cfg.NoCatchUp) {
		return nil, false
	}
	if r.ledTerm != 0 {
		arbiter = n
	}
	return arbiter, n.arbiter.Pledge(n.clock(), holder.name, lease.Claim{Term: term, Machine: holder.machine()}, n.w.timings.TTL) == nil
}

// lastCommand returns how many entries have to be applied for the state to have all commands of the log.
func lastCommand(log []entry) int {
	for i, e := range slices.Backward(log) {
		if e.op != nil {
			return i + 1
		}
	}
	return 0
}

// stallVotes keeps a voter's disk from storing anything: its raft stands still, and the rest of its agent works.
func (n *node) stallVotes(d time.Duration) { n.votesStalledTo = max(n.votesStalledTo, n.w.now+d) }

// votesStalled reports whether this host's raft stands still because its disk stores nothing.
func (n *node) votesStalled() bool {
	return n.w.now < n.votesStalledTo || n.disk.fault != diskSound || (n.diskFull && n.w.cfg.NoReserve)
}

// restartPledger is a fault that makes a voter forget its pledge, and returns that voter's name. It cuts the link
// between the master and the arbiter. While the master is being replaced, a voter that hears both restarts with an
// earlier snapshot, and sometimes loses its link to the arbiter too.
func (w *world) restartPledger() string {
	master := slices.IndexFunc(w.nodes, func(n *node) bool { return n.units == up })
	arbiter := slices.IndexFunc(w.nodes, func(n *node) bool { return n.agentUp && n.raft.role == leader })
	voter := w.anyHost()
	if master < 0 || arbiter < 0 || master == arbiter || voter.id == master || voter.id == arbiter {
		return "none"
	}
	between := func(x, y int) func(i, j int) bool {
		return func(i, j int) bool { return (i == x && j == y) || (i == y && j == x) }
	}
	w.cutFor(5*w.timings.TTL, between(master, arbiter))
	snapshot := voter.raft.commit
	pid := voter.pid
	losesArbiter := w.chance(0.5)
	w.after(w.timings.TTL+w.randomDuration(0, 2*w.timings.TTL), func() {
		if voter.pid != pid || voter.voteSuspended {
			return
		}
		voter.snapshot = snapshot
		voter.endAgent(true)
		if losesArbiter {
			w.cutFor(w.timings.TTL, between(voter.id, arbiter))
		}
	})
	return voter.name
}
