package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
)

// departure holds the result of leaving, so that this host leaves once.
type departure struct {
	busy chan struct{} // buffered by one, and full while this host leaves
	done *api.Done     // nil = it has not left
}

// orderLeave carries out the order to leave, or only checks it. A forced dry run checks only whether the others can
// replace this host's vote.
func (m *Manager) orderLeave(ctx context.Context, o api.Order, _ api.Done) (api.Done, error) {
	if o.DryRun {
		return api.Done{Text: m.node + " may leave"}, m.prepareLeave(ctx, o)
	}
	return m.Leave(ctx, o)
}

func (m *Manager) prepareLeave(ctx context.Context, o api.Order) error {
	if err := m.MayLeave(); err != nil || o.Force {
		return err
	}
	return m.handOver(ctx, o)
}

// Leave takes this host out of the cluster. A second call waits for the first one and returns its
// result.
func (m *Manager) Leave(ctx context.Context, o api.Order) (api.Done, error) {
	m.departure.busy <- struct{}{}
	defer func() { <-m.departure.busy }()
	if m.departure.done != nil {
		again := *m.departure.done
		again.Unchanged = true
		return again, nil
	}
	d, heard, stays, err := m.leave(ctx, o)
	if err != nil {
		return d, err
	}
	m.departure.done = &d
	if heard {
		if err := m.noteDeparted(); err != nil {
			m.log.Warn("the note that this host has left could not be written", "err", err)
		}
	}
	if stays != nil {
		if err := m.storeRemoval(*stays); err != nil {
			m.log.Warn("it could not be stored that this host has left: it comes back when its agent starts", "err", err)
		}
		m.departed <- *stays
	}
	return d, nil
}

// leave hands over what this host does for the cluster and says goodbye. heard reports whether another
// member heard it, or there is none. If nobody heard it, this host leaves only by force. away keeps the
// host out of the cluster from now on; nil = it is alone, and there is nobody to stay away from.
func (m *Manager) leave(ctx context.Context, o api.Order) (d api.Done, heard bool, away *Removal, err error) {
	d.Term = m.cluster.Quorum.State().Term
	if err := m.prepareLeave(ctx, o); err != nil && !o.Force {
		return d, false, nil, fmt.Errorf("%w; --force leaves nevertheless", err)
	}
	// A handover takes longer than other calls may; the person waits for it, and so does `apt remove`.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lease.HandOverLimit(m.cluster.Config.LeaseTTL))
	defer cancel()
	votes := ""
	if m.cluster.IsVoter(m.node) {
		votes = "; its vote goes to another host within seconds, if one can take it"
	}
	m.switcher.HandOver(ctx, m.node+" leaves the cluster") // only with --force is there still a term to give back
	warning := m.warnWithout(ctx, m.node)
	m.resignAsArbiter(ctx)
	n, others := m.sayGoodbye(ctx)
	heard = n > 0 || others == 0
	if !heard && !o.Force {
		m.leaving.Store(false)
		return d, false, nil, fmt.Errorf("none of the %d other members heard that %s leaves, so they would still count on it. Try again when it reaches them (`relevo doctor` helps); --force leaves nevertheless", others, m.node)
	}
	if others > 0 {
		spare := peer.HasAuthority(m.cluster.Config.Peer.PKIDir) && m.othersHaveCAKey(ctx)
		away = &Removal{Node: m.node, Key: m.cluster.Identity.KeySum(), By: o.By, Why: quorum.LeftReason(o.Why), At: m.cluster.Now().UTC(), Unconfirmed: !heard || !m.askForRemoval(ctx, o)}
		if spare && !away.Unconfirmed {
			if err := peer.DropAuthority(m.cluster.Config.Peer.PKIDir); err != nil {
				m.log.Warn("this host has left, but the CA's key could not be deleted from it", "err", err)
			}
		}
	}
	if err := m.cluster.Pool.Leave(ctx); err != nil && (away == nil || away.Unconfirmed) {
		return d, heard, nil, err
	}
	d.Next = "`systemctl disable --now relevo` stops the agent"
	switch {
	case away == nil:
		d.Text = m.node + " has left" + warning
	case !heard:
		d.Text = fmt.Sprintf("%s has left, but none of the %d other members heard it: they take it for lost until somebody runs `relevo remove %[1]s` on a server%[3]s", m.node, others, warning)
	case away.Unconfirmed:
		d.Text = fmt.Sprintf("%s has left%s. It stays away. Its name is taken until somebody runs `relevo remove %[1]s` on a server%[3]s", m.node, votes, warning)
	default:
		d.Text = fmt.Sprintf("%s has left%s. It stays away, also after a restart, and another host may take its name; %s%s", m.node, votes, away.advice(), warning)
	}
	return d, heard, away, nil
}

// resignAsArbiter makes another voter the arbiter, if this host is it: the arbiter cannot remove itself.
func (m *Manager) resignAsArbiter(ctx context.Context) {
	if !m.cluster.Quorum.IsLeader() {
		return
	}
	if to := m.otherVoter(); to != "" {
		if err := m.cluster.Quorum.TransferTo(ctx, to); err != nil {
			m.log.Warn("this host leaves as the arbiter: another voter could not take over", "to", to, "err", err)
		}
	}
}

// othersHaveCAKey reports whether another server has the CA's key. Then this host, which leaves, may delete its own.
func (m *Manager) othersHaveCAKey(ctx context.Context) bool {
	return slices.ContainsFunc(m.cluster.Signers(false), func(node string) bool { return m.trust.HasCAKey(ctx, node) })
}

// MayLeave returns nil if the others can replace this host, else the reason why not.
func (m *Manager) MayLeave() error {
	if s := m.cluster.Quorum.State(); s.Pause.Phase != quorum.Running && s.Holder == m.node && !s.Released {
		return fmt.Errorf("%s is the master, and the cluster is %s, so nobody would take over: `relevo resume` first", m.node, s.Pause.Phase)
	}
	if t := m.cluster.Roster().Trust(); slices.Equal(t.Servers(), []string{m.node}) && slices.ContainsFunc(t.Members, func(e quorum.Enrolled) bool { return e.Node != m.node && !e.Guest }) {
		return fmt.Errorf("%s is the only server, so nobody could manage the others: first type `sudo relevo promote HOST`, or let them leave", m.node)
	}
	if !m.cluster.ReceivesRaftLog() {
		return nil // it has no vote, and Raft does not tell it whether there is a quorum
	}
	if m.cluster.Quorum.Leader() == "" {
		return errors.New("without a quorum the others cannot replace this host's vote")
	}
	if !m.cluster.IsVoter(m.node) {
		return nil
	}
	if m.otherVoter() == "" && !slices.ContainsFunc(m.cluster.KnownMembers(), func(other gossip.Member) bool { return other.Node != m.node && other.Status != gossip.Left }) {
		return nil // there are no others
	}
	return m.majorityWithout(m.node)
}

// IsLeaving reports whether this host leaves the cluster, or has left.
func (m *Manager) IsLeaving() bool { return m.leaving.Load() }

// otherVoter returns a voter that is alive and not this host, "" if there is none.
func (m *Manager) otherVoter() string {
	servers, err := m.cluster.Quorum.Servers()
	if err != nil {
		return ""
	}
	for _, s := range servers {
		if other, ok := m.cluster.Member(s.Node); ok && s.Voter && s.Node != m.node && other.Status == gossip.Alive {
			return s.Node
		}
	}
	return ""
}
