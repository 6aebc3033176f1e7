package membership

import (
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/lease"
)

// leftForGood is the time after which a member that left is taken off the Raft servers. A member
// whose address changes leaves for a moment, too.
const leftForGood = 5 * time.Second

// TendVoters is the autopilot. On the arbiter it carries out [quorum.Plan], which decides who votes,
// and moves the arbiter away from the master. On other hosts it does nothing. since returns the
// moment from which a member has had its present status.
func (m *Manager) TendVoters(ctx context.Context, members []gossip.Member, since func(node string) time.Time) {
	if !m.cluster.Quorum.IsLeader() {
		return
	}
	servers, err := m.cluster.Quorum.Servers()
	// Between the two steps of a removal, two voters may be left. The arbiter could then lose its vote, and the second step.
	if err != nil || m.expelling.Load() > 0 {
		return
	}
	peers, left := m.PlanInput(servers, members, since)
	ctx, cancel := context.WithTimeout(ctx, 2*m.cluster.Patience())
	defer cancel()
	s := m.cluster.Quorum.State()
	steps := quorum.Plan(servers, peers, left, s.Holder)
	if m.replacesLive(ctx, steps, peers) {
		steps = nil
	}
	for _, step := range steps {
		m.log.Info("changing the voters", "step", string(step.Do), "node", step.Node, "why", step.Why)
		if err := m.cluster.Quorum.Do(ctx, step); err != nil {
			m.log.Warn("the voters could not be changed", "step", string(step.Do), "node", step.Node, "err", err)
			return
		}
		m.timeline.Note("changes the voters: %s %s (%s)", step.Do, step.Node, step.Why)
		m.audit.Note(audit.Record{By: "the arbiter", Action: string(step.Do), Target: step.Node, Outcome: api.Carried, Why: step.Why})
	}
	if len(steps) == 0 {
		m.followMaster(ctx, servers, peers)
	}
	if len(steps) == 0 && s.Holder == m.node && !s.Released && m.cluster.Phase() == lease.Master { // else servers is out of date
		m.moveArbiter(ctx, servers, since)
	}
}

// replacesLive reports whether steps take the vote of a host for its absence although it answers. Whoever
// has the gossip key could have any voter taken for lost.
func (m *Manager) replacesLive(ctx context.Context, steps []quorum.Step, peers []quorum.Peer) bool {
	return !offAbsence && slices.ContainsFunc(steps, func(s quorum.Step) bool {
		away := slices.ContainsFunc(peers, func(p quorum.Peer) bool { return p.Away && !p.DiskFailed && p.Node == s.Node })
		return s.Do == quorum.Demote && away && m.cluster.Ask(ctx, s.Node, PathDeclaration, cluster.Empty{}, &Declaration{}) == nil
	})
}

// moveArbiter makes another voter the arbiter, because this host is the master as well. If both are
// lost at once, a new arbiter is elected first, and then it waits for a whole lease. A voter that is
// no candidate is preferred.
func (m *Manager) moveArbiter(ctx context.Context, servers []quorum.Server, since func(node string) time.Time) {
	if m.cluster.IsUnreachable(m.node) { // the next arbiter could not call it; package reach decides
		return
	}
	// A removal is under way. raft would refuse it during a transfer, and its host must not get the role back.
	if slices.ContainsFunc(servers, func(s quorum.Server) bool { return m.cluster.Port.Shunned(s.Node) }) {
		return
	}
	var slow []string
	if writes := m.guard.Writes(); writes != nil {
		slow = writes.Slow
	}
	best := ""
	for _, sv := range servers {
		// Each renewal of the lease would wait for a slow standby, and a host that leaves could not remove itself.
		if slices.Contains(slow, sv.Node) || m.saidGoodbye(sv.Node) {
			continue
		}
		other, ok := m.cluster.Member(sv.Node)
		if sv.Voter && ok && other.Status == gossip.Alive && !cluster.DiskFailed(other) && sv.Node != m.node && time.Since(since(sv.Node)) > 2*m.cluster.Config.LeaseTTL && m.cluster.Quorum.MayTransferTo(sv.Node) {
			if best == "" || other.Tags[cluster.TagCandidate] == "" {
				best = sv.Node
			}
		}
	}
	if best == "" {
		return
	}
	m.log.Info("another voter becomes the arbiter, because this host is the master", "to", best)
	if err := m.cluster.Quorum.TransferTo(ctx, best); err != nil {
		m.log.Warn("the master stays the arbiter, too", "err", err)
	}
}

// PlanInput returns what [quorum.Plan] needs to know: the members that are alive, the voters that are
// away, and the ones that left, were removed, or forget their votes. It takes a member's wishes from gossip only where they
// change nothing, else from the member's [Declaration].
func (m *Manager) PlanInput(servers []quorum.Server, members []gossip.Member, since func(node string) time.Time) (peers []quorum.Peer, left []string) {
	roster := m.cluster.Roster()
	for _, s := range servers {
		if roster.WasRemoved(s.Node) || m.cluster.Port.Guest(s.Node) { // a guest is never a server: a former host of its name was
			left = append(left, s.Node)
		}
	}
	for _, other := range members {
		stable := time.Since(since(other.Node))
		switch {
		case roster.WasRemoved(other.Node), m.cluster.Port.Guest(other.Node):
		case other.Status == gossip.Left && stable > leftForGood && (offGoodbye || m.saidGoodbye(other.Node)):
			left = append(left, other.Node)
		case other.Status == gossip.Alive:
			if stable > leftForGood {
				m.forgetGoodbye(other.Node)
			}
			p := quorum.Peer{Node: other.Node, WantsVoter: other.Tags[cluster.TagVoter] != "", Candidate: other.Tags[cluster.TagCandidate] != "", StableFor: stable}
			// The plan waits for who will want a vote. A lie about that changes no vote.
			p.WantsVoteSoon = p.WantsVoter || other.Tags[cluster.TagRenews] != ""
			if !offDeclaration && wantsChange(servers, other) {
				d, ok := m.declarationOf(other.Node)
				switch {
				case ok && d.Leaving:
					continue
				case ok && d.Forgets:
					left = append(left, other.Node)
					continue
				case ok && d.DiskFailedFor > 0:
					peers = append(peers, quorum.Peer{Node: other.Node, Away: true, DiskFailed: true, StableFor: d.DiskFailedFor})
					continue
				case ok:
					p.WantsVoter, p.Candidate = d.Voter, d.Candidate
				default: // it has not declared anything, so it stays what it is
					if _, p.WantsVoter = serverOf(servers, other.Node); !p.WantsVoter {
						p.Candidate = false
					}
				}
			}
			p.WantsVoteSoon = p.WantsVoteSoon && !p.WantsVoter
			p.Candidate = p.Candidate && m.cluster.IsServer(other.Node)
			enrolled, _ := roster.Trust().Member(other.Node)
			p.Signs = enrolled.Rank == quorum.RankServer && other.Tags[cluster.TagVolatileState] == ""
			// A member whose release is too old gets no new duty. Taking one away could cost the quorum.
			if isServer, votes := serverOf(servers, other.Node); !votes && cluster.IsTooOld(other) {
				p = quorum.Peer{Node: other.Node, Candidate: p.Candidate && isServer, StableFor: stable}
			}
			peers = append(peers, p)
		}
	}
	for _, s := range servers {
		i := slices.IndexFunc(members, func(other gossip.Member) bool { return other.Node == s.Node })
		if !s.Voter || slices.Contains(left, s.Node) || i >= 0 && members[i].Status == gossip.Alive {
			continue
		}
		from := since(s.Node)
		if from.IsZero() { // gossip has not heard it since this agent started
			from = m.cluster.Started
		}
		peers = append(peers, quorum.Peer{Node: s.Node, Away: true, StableFor: time.Since(from)})
	}
	return peers, left
}

// wantsChange reports whether the gossip tags of a member ask for a change of the Raft servers.
func wantsChange(servers []quorum.Server, other gossip.Member) bool {
	server, voter := serverOf(servers, other.Node)
	if voter && cluster.DiskFailed(other) {
		return true
	}
	return (other.Tags[cluster.TagVoter] != "") != voter || other.Tags[cluster.TagCandidate] != "" && !server || other.Tags[cluster.TagVolatileState] != "" && server
}

// serverOf reports whether node is a Raft server, and whether it votes.
func serverOf(servers []quorum.Server, node string) (server, voter bool) {
	for _, s := range servers {
		if s.Node == node {
			return true, s.Voter
		}
	}
	return false, false
}
