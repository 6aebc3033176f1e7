package notify

import (
	"context"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/notify/alert"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/util/wait"
)

// The gossip tag is FLAGS.BOOK.LEDGER, the last two as digests. A host that never had a target or a hook has none.
const (
	flagInUse     = "u"
	flagHooks     = "h"
	flagStarting  = "b"
	flagSends     = "s"
	flagConnected = "c"
)

const (
	// checkInterval is how often a member checks the sender, and repeats a failed exchange.
	checkInterval = 5 * time.Second
	// gatherTime turns a burst of gossip into one wake-up.
	gatherTime = 500 * time.Millisecond
)

// publishTag sets the gossip tag. The caller holds mu.
func (m *Manager) publishTag() {
	s := m.state
	if !s.inUse && len(s.book) == 0 {
		m.cluster.SetTag(cluster.TagNotify, "")
		return
	}
	tag := ""
	flag := func(name string, set bool) {
		if set && s.inUse {
			tag += name
		}
	}
	flag(flagInUse, !s.standsBack)
	flag(flagHooks, m.hooks.Installed())
	flag(flagStarting, time.Since(m.cluster.Started) < alert.StartupTime)
	flag(flagSends, s.sends)
	flag(flagConnected, s.sends && s.connected)
	tag += "." + s.book.digest() + "."
	// A member that only follows the sender says nothing, or each message would change fifty tags.
	if s.sends || !s.senderVersion.Covers(s.ledger.Version) {
		tag += versionDigest(s.ledger.Version)
	}
	m.cluster.SetTag(cluster.TagNotify, tag)
}

// member is a host with its parsed tag.
type member struct {
	alert.Member
	trusted      bool // it may have the URLs, see [Manager.mayHaveURLs]
	inUse        bool
	hooks        bool
	diskFailed   bool
	book, ledger string
}

// members includes this host.
func (m *Manager) members() []member {
	roster := m.cluster.Roster().Trust()
	view, _ := m.cluster.OwnView() // Without one no member is trusted.
	var all []member
	heard := m.cluster.KnownMembers()
	for _, e := range roster.Members { // a host that has booted alone knows the others only from the roster
		if !slices.ContainsFunc(heard, func(g gossip.Member) bool { return g.Node == e.Node }) {
			heard = append(heard, gossip.Member{Node: e.Node, Status: gossip.Failed})
		}
	}
	for _, g := range heard {
		if g.Status == gossip.Left {
			continue
		}
		if g.Node == m.node {
			g.Tags = m.cluster.Tags() // gossip lags behind
		}
		enrolled, known := roster.Member(g.Node)
		p := parseMember(g, known && m.mayHaveURLsIn(view, g.Node))
		p.hooks = p.hooks && known && !enrolled.Guest
		all = append(all, p)
	}
	return all
}

// mayHaveURLs reports whether a host gets the targets with their secrets. The voters do, and those in reserve, since one
// of them may be the only host left that can tell the owner.
func (m *Manager) mayHaveURLs(node string) bool {
	view, _ := m.cluster.OwnView()
	return m.mayHaveURLsIn(view, node)
}

func (m *Manager) mayHaveURLsIn(view cluster.View, node string) bool {
	rank := m.cluster.Port.Rank(node)
	if node == m.node {
		rank = m.cluster.Identity.Rank()
	}
	return rank == peer.Server || (rank == peer.Member && view.Includes(node))
}

func parseMember(g gossip.Member, trusted bool) member {
	parts := strings.SplitN(g.Tags[cluster.TagNotify]+"..", ".", 4)
	has := func(flag string) bool { return strings.Contains(parts[0], flag) }
	absence := cluster.GossipedAbsence(g.Tags)
	return member{trusted: trusted, diskFailed: cluster.DiskFailed(g), hooks: has(flagHooks), book: parts[1], ledger: parts[2],
		inUse:     has(flagInUse),
		Node:      g.Node,
		Lost:      g.Status == gossip.Failed,
		Unheard:   g.Tags[cluster.TagVersion] == "",
		Eligible:  trusted && has(flagInUse),
		Candidate: g.Tags[cluster.TagCandidate] != "",
		Starting:  has(flagStarting),
		Stopping:  absence.Begun,
		Reboots:   absence.Reason == cluster.HostReboots,
		Sends:     has(flagSends),
		Connected: has(flagConnected)}
}

func toAlertMembers(members []member) []alert.Member {
	all := make([]alert.Member, len(members))
	for i, p := range members {
		all[i] = p.Member
	}
	return all
}

// peers returns the other trusted members that meet a condition.
func (m *Manager) peers(wanted func(member) bool) []string {
	var nodes []string
	for _, p := range m.members() {
		if p.trusted && p.Node != m.node && wanted(p) {
			nodes = append(nodes, p.Node)
		}
	}
	return nodes
}

func isAlive(p member) bool   { return !p.Lost }
func takesPart(p member) bool { return !p.Lost && p.Eligible }

// runElection keeps this host's replica current, and runs the sender while this host is elected.
func (m *Manager) runElection(ctx context.Context) {
	gossiped := m.cluster.Pool.Watch()
	defer m.cluster.Pool.Unwatch(gossiped)
	var (
		stopSender func()
		fetched    map[string]bool
		usedSince  time.Time
	)
	for ctx.Err() == nil {
		members := m.members()
		if !m.mayHaveURLs(m.node) && len(m.snapshot().book) > 0 { // It was a server.
			m.update(func(s *state) {
				s.book = nil
				s.recipients = nil
			})
		}
		var retry bool
		fetched, retry = m.fetchNews(ctx, members, fetched)
		inUse := m.updateInUse(members)
		m.prepareForFence()
		if !inUse {
			usedSince = time.Time{}
		} else if usedSince.IsZero() {
			usedSince = time.Now()
		}
		// At first the tags of the others are still on their way.
		elected := inUse && time.Since(usedSince) >= checkInterval && m.electSender(ctx) == m.node
		if elected && stopSender == nil {
			stopSender = m.startSender(ctx)
		} else if !elected && stopSender != nil {
			stopSender()
			stopSender = nil
		}
		var check <-chan time.Time
		if inUse || retry {
			check = time.After(checkInterval)
		}
		select {
		case <-ctx.Done():
		case <-check:
		case <-m.changed:
		case <-m.hooks.Changed():
		case <-gossiped:
			wait.For(ctx, gatherTime)
		}
	}
	if stopSender != nil {
		stopSender()
	}
}

// updateInUse notes and returns whether anybody wants notifications. A host without the targets needs to know only to
// announce its hooks and its stop.
func (m *Manager) updateInUse(members []member) bool {
	inUse := m.hooks.Installed() || slices.ContainsFunc(members, func(p member) bool { return p.hooks && p.Node != m.node })
	if !m.mayHaveURLs(m.node) {
		hasHooks := m.hooks.Installed() && !m.cluster.Identity.Guest()
		inUse = hasHooks || slices.ContainsFunc(members, func(p member) bool { return p.Node != m.node && !p.Lost && p.inUse && m.cluster.IsServer(p.Node) })
	}
	isSound := func(p member) bool { return p.Node != m.node && takesPart(p) && !p.Stopping && !p.diskFailed }
	standsBack := m.cluster.StateDiskFailed() && slices.ContainsFunc(members, isSound)
	m.update(func(s *state) {
		s.standsBack = standsBack
		inUse = inUse || len(s.recipients) > 0
		s.inUse = inUse
	})
	return inUse
}

// electSender returns the sender. Gossip is slow to give hosts up when most have failed, since few are left to confirm it.
// Raft notices that case within seconds, so a server without a leader calls those that rank before it.
func (m *Manager) electSender(ctx context.Context) string {
	members := toAlertMembers(m.members())
	for {
		sender := alert.Elect(members)
		if sender == "" || sender == m.node || m.cluster.Quorum.Leader() != "" || !m.cluster.InRaft(m.node) {
			return sender
		}
		if _, err := m.sync(ctx, sender); err == nil {
			return sender
		}
		members = slices.DeleteFunc(members, func(p alert.Member) bool { return p.Node == sender })
	}
}
