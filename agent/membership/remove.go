package membership

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// Remove removes a member for good: the others refuse it from now on and replace its vote, and the
// gossip key, which it knows, is changed. Only the arbiter can do it.
func (m *Manager) Remove(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	other, inPool := m.cluster.Member(o.To)
	alive := inPool && other.Status == gossip.Alive
	s := m.cluster.Quorum.State()
	_, enrolled := s.Trust.Member(o.To)
	isMaster := s.Holder == o.To && !s.Released
	switch {
	case !inPool && !enrolled:
		return d, fmt.Errorf("%s is no member: `relevo members` shows who is", o.To)
	case alive && !o.Force && isMaster:
		return d, fmt.Errorf("%s is the master, and it is alive: `relevo switchover` hands over without loss as soon as a standby is ready, then remove it. If the host was lost or stolen, --force removes it at once: a standby takes over when its lease has run out, with the data that was copied by then", o.To)
	case o.To == m.node:
		return d, fmt.Errorf("%s is the arbiter, which cannot remove itself: run `relevo leave` on it. If the host was lost or stolen, run `relevo remove --force` on another server", o.To)
	case alive && !o.Force:
		return d, fmt.Errorf("%s is alive: run `relevo leave` on it. If the host was lost or stolen, --force removes it at once", o.To)
	case alive && isMaster && s.Pause.Phase != quorum.Running:
		return d, fmt.Errorf("%s is the master, and the cluster is %s, so nobody would take over: `relevo resume` first", o.To, s.Pause.Phase)
	}
	if !o.Force {
		if err := m.checkDataSafe(ctx, o.To); err != nil {
			return d, fmt.Errorf("%w; --force removes %s nevertheless", err, o.To)
		}
	}
	warning := m.warnWithout(ctx, o.To)
	hadCAKey := m.cluster.IsServer(o.To) && (m.cluster.Identity.Restricted() || m.cluster.InRaft(o.To))
	accesses, tokens := m.cluster.Quorum.State().IssuedOn(o.To)
	tokens = slices.DeleteFunc(tokens, func(id string) bool {
		k, _ := s.Trust.Token(id)
		return !k.Usable(m.cluster.Now())
	})
	expel := quorum.Expel(o.To, o.By, removedWhy(o.Why))
	expel.Force = o.Force
	if err := m.expel(ctx, expel); err != nil {
		return d, err
	}
	m.timeline.Note("%s was removed by %s", o.To, o.By)
	if alive {
		m.notifyRemoved(ctx, o.To)
	}
	if inPool {
		if err := m.cluster.Pool.Remove(o.To); err != nil {
			m.log.Debug("a removed member stays in the gossip pool for now", "node", o.To, "err", err)
		}
	}
	d.Text = o.To + " is removed: the others refuse it from now on, its vote goes to another host if one can take it, and the gossip key, which it knows, is being changed" + warning
	if o.Force && len(accesses) > 0 {
		d.Text += ". Accesses created on it are revoked: " + strings.Join(accesses, ", ")
	}
	if o.Force && len(tokens) > 0 {
		d.Text += ". Tokens created on it, or used by it to join, are withdrawn: " + strings.Join(tokens, ", ")
	}
	if hadCAKey {
		d.Text += ". It may have the CA's key: `sudo relevo rotate ca` makes that worthless"
	}
	return d, nil
}

// expel takes the vote of a member, and has all others refuse it. The vote goes first. Its replacement may
// turn out to be away, too: then the cluster would wait for more votes than there are.
func (m *Manager) expel(ctx context.Context, c quorum.Command) error {
	m.expelling.Add(1)
	defer m.expelling.Add(-1)
	if m.cluster.IsVoter(c.Node) {
		if err := m.majorityWithout(c.Node); err != nil {
			return err
		}
		if err := m.cluster.Quorum.Remove(ctx, c.Node); err != nil {
			return err
		}
	}
	return m.cluster.Quorum.Apply(ctx, c)
}

// notifyRemoved calls a member that was just removed, so that it is refused and asks why. It would
// find out only at its next own call, and a member that neither votes nor is a candidate seldom makes
// one.
func (m *Manager) notifyRemoved(ctx context.Context, node string) {
	if err := m.trust.ApplyTrust(m.cluster.Quorum.State().Trust); err != nil {
		m.cluster.WarnOnce("the new roster could not be stored", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_ = m.cluster.Ask(ctx, node, cluster.PathHistory, cluster.Empty{}, &api.History{}) // it fails, as intended
}

// Replace binds a member's name to the key of another host, which joins with an invitation. Only the
// arbiter can do it.
func (m *Manager) Replace(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	if err := peer.ValidNode(o.To); err != nil {
		return d, err
	}
	switch other, ok := m.cluster.Member(o.To); {
	case o.To == m.node:
		return d, fmt.Errorf("%s is the arbiter, which cannot be replaced: stop it first", o.To)
	case ok && other.Status == gossip.Alive:
		return d, fmt.Errorf("%s is alive at %s: stop it first, or give the new host another name", o.To, other.Addr)
	}
	if err := m.checkDataSafe(ctx, o.To); err != nil {
		return d, fmt.Errorf("%w; `sudo relevo remove %s --force` frees the name nevertheless", err, o.To)
	}
	d.Text = "the certificates of the former " + o.To + " are not accepted any more: the host with the invitation takes its name"
	return d, m.cluster.Quorum.Apply(ctx, quorum.Replace(o.To, o.Key, m.cluster.RankToStore(o.Server), o.By))
}
