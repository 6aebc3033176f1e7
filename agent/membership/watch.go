package membership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// startLimit ends systemd's wait for an agent that finds no other member. `systemctl restart` would hang until one
// returns, and so would the units that follow multi-user.target.
const startLimit = 30 * time.Second

// watchMembers follows the gossip pool until ctx ends: it publishes this host's tags, reports
// members that came or went, and runs the autopilot. It also tells systemd how this host is.
func (m *Manager) watchMembers(ctx context.Context) error {
	t := time.NewTicker(2 * time.Second)
	defer t.Stop()
	var ready, started bool
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.cluster.Pool.Changes():
		case <-m.tend:
		case <-t.C:
		}
		m.cluster.GossipTags()
		if err := m.checkDuplicate(); err != nil {
			return err
		}
		m.cluster.RefreshMemberAddrs()
		members := m.cluster.Pool.Members()
		m.events.MembersChanged(members)
		for _, changed := range m.cluster.StatusTimes.Update(members) {
			m.timeline.Note("gossip: %s is %s", changed.Node, changed.Status)
			m.mastership.Post(ctx, lease.Gossiped{Node: changed.Node, Alive: changed.Status == gossip.Alive})
		}
		m.TendVoters(ctx, members, m.cluster.StatusTimes.Since)
		if !ready && m.Ready() == nil {
			ready = true
			m.log.Info("this host is a member")
		}
		if !started && (ready || time.Since(m.cluster.Started) > startLimit) {
			started = true
			m.notify.Ready()
		}
		m.notify.Status(m.Line())
	}
}

// questionInterval is the time between two rounds of questionMembers.
const questionInterval = 5 * time.Second

// questionMembers asks other members, until ctx ends, for what this host cannot learn from gossip or
// Raft: whether it still is a Raft server, what members declare about themselves, and their time of day.
func (m *Manager) questionMembers(ctx context.Context) error {
	t := time.NewTicker(questionInterval)
	defer t.Stop()
	for {
		changed := m.cluster.Changed()
		m.checkOwnServer(ctx)
		m.askForDeclarations(ctx)
		m.cluster.ReadClocks(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-t.C:
		}
	}
}
