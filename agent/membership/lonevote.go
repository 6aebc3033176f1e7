package membership

import (
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/util/wait"
)

// The only vote of a cluster belongs on the master, which otherwise stops when another host fails. It moves once the
// master serves: until then the old voter can still take the term back by itself. A voter that stops cannot wait for that.

// followMaster gives this host's vote to the holder of the term, if it is the only one.
func (m *Manager) followMaster(ctx context.Context, servers []quorum.Server, peers []quorum.Peer) {
	s := m.cluster.Quorum.State()
	if s.Released || s.Served != s.Term && !m.stopping.Load() || !quorum.VoteBelongsTo(s.Holder, servers, peers) {
		return
	}
	if !m.trust.HasCAKey(ctx, s.Holder) { // a voter of release 9 needs it, and could get it from no other
		return
	}
	m.movingVote.Lock()
	defer m.movingVote.Unlock()
	m.log.Info("the only vote moves to the master", "to", s.Holder)
	if err := m.cluster.Quorum.GiveVoteTo(ctx, s.Holder); err != nil {
		m.log.Warn("the vote did not move to the master", "to", s.Holder, "err", err)
		return
	}
	m.timeline.Note("gives the only vote to the master, %s", s.Holder)
	m.audit.Note(audit.Record{By: "the arbiter", Action: string(quorum.AddVoter), Target: s.Holder, Outcome: api.Carried, Why: "the only vote follows the master"})
}

// HandOverVote keeps an agent that stops with the only vote running until the next master has that vote.
func (m *Manager) HandOverVote(ctx context.Context) {
	m.stopping.Store(true)
	ctx, cancel := context.WithTimeout(ctx, 2*m.cluster.Patience())
	defer cancel()
	for m.owesVote() {
		wait.Wake(m.tend)
		if !wait.For(ctx, 250*time.Millisecond) {
			m.log.Warn("this host stops with the only vote: no master can serve until it is back")
			return
		}
	}
	m.movingVote.Lock() // a move that is under way must finish before Raft closes
	defer m.movingVote.Unlock()
}

// owesVote reports whether another host is the master, or may be in a moment, and would need this host's vote.
func (m *Manager) owesVote() bool {
	v, err := m.cluster.OwnView()
	if err != nil || v.Arbiter != m.node || v.Holder == "" {
		return false
	}
	inherits := func(node string) bool {
		other, _ := m.cluster.Member(node)
		return node != m.node && other.Tags[cluster.TagVoter] != "" && (v.Released || node == v.Holder)
	}
	alsoVotes := func(s quorum.Server) bool { return s.Voter && s.Node != m.node && (v.Released || s.Node != v.Holder) }
	return slices.ContainsFunc(m.cluster.Standbys(cluster.View{}), inherits) && !slices.ContainsFunc(v.Servers, alsoVotes)
}

// CannotRecover reports whether this host lacks what `relevo recover` needs: the right to vote, and the CA's key.
func (m *Manager) CannotRecover() bool {
	return !m.cluster.Config.Voter || !slices.Contains(m.trust.CAKeys(), m.cluster.Identity.IssuingCA())
}
