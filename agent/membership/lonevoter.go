package membership

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
)

// foundLimit replaces answerLimit for a member that is there. A busy Pi Zero needs seconds for a handshake.
const foundLimit = 10 * time.Second

// hearing is what a host that votes alone has learnt of the others since its boot.
type hearing struct {
	answered map[string]bool // by all that were asked
	seen     map[string]bool // a member that was alive stays here: it may be cut off again, and be the master
}

// hearOthers keeps a host that votes alone waiting until the others have told it what they have agreed on. They may
// have removed it, or its card may be an image from before they got their votes.
//
// Members of which there is no sign get searchLimit to show up, since they may really be off. So do members that this
// host does not know, if it knows none. For a member that was found it waits without a limit, whether that one is
// slow or refuses it.
func (m *Manager) hearOthers(ctx context.Context) error {
	defer m.cluster.Awaited.Store(nil)
	h := &hearing{answered: map[string]bool{}, seen: map[string]bool{}}
	end := time.Now().Add(m.searchLimit())
	t := time.NewTicker(answerLimit)
	defer t.Stop()
	for {
		over := !time.Now().Before(end) // before the round, so that the last round begins after it
		if err := m.askUnheard(ctx, h); err != nil {
			return err
		}
		if x, ok := m.askWhyRefused(ctx); ok {
			return m.acceptRemoval(ctx, x)
		}
		unheard, members := m.unheard(h), m.otherMembers()
		awaited := slices.DeleteFunc(slices.Clone(unheard), func(node string) bool { return offHearing || !m.isFound(h, node) })
		silent := slices.DeleteFunc(unheard, func(node string) bool { return !slices.Contains(members, node) })
		switch {
		case len(awaited) == 0 && len(silent) == 0 && (over || len(members) > 0):
			return nil
		case len(awaited) == 0 && over:
			m.warnOfSilent(silent)
			return nil
		case over:
			if was := m.cluster.Awaited.Swap(&awaited); was == nil || !slices.Equal(*was, awaited) {
				m.log.Warn("this host votes alone, and does not become the master before these members have answered: they may have another one", "members", strings.Join(awaited, ","))
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

// unheard returns all that may be members, and whose answer is missing.
func (m *Manager) unheard(h *hearing) []string {
	nodes := slices.Concat(m.otherMembers(), m.cluster.Voters(true), slices.Collect(maps.Keys(h.answered)))
	slices.Sort(nodes)
	return slices.DeleteFunc(slices.Compact(nodes), func(node string) bool {
		return h.answered[node] || m.cluster.Roster().WasRemoved(node) || m.cluster.Port.Guest(node) || m.leftGossip(node)
	})
}

// askUnheard asks each of them once. It returns errForgot if one knows more than this host's vote.
func (m *Manager) askUnheard(ctx context.Context, h *hearing) error {
	nodes := m.unheard(h)
	errs, atVIP := make([]error, len(nodes)), make([]bool, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		limit := answerLimit
		if m.isFound(h, node) {
			limit = foundLimit
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			var meeting sync.WaitGroup
			meeting.Go(func() { atVIP[i] = m.meetsAtVirtualIP(ctx, node) })
			if errs[i] = m.confirmWatermark(ctx, node); errs[i] == nil {
				cancel()
			}
			meeting.Wait()
		})
	}
	wg.Wait()
	for i, node := range nodes {
		if errors.Is(errs[i], errForgot) {
			return errForgot
		}
		h.answered[node] = errs[i] == nil
		h.seen[node] = h.seen[node] || atVIP[i]
	}
	return nil
}

// isFound reports whether there is a sign of a node. A name that the roster lacks needs a better one, or a guest or
// a stranger could invent members, and keep the cluster without a master.
func (m *Manager) isFound(h *hearing, node string) bool {
	members := m.otherMembers()
	enrolled := slices.Contains(members, node)
	if other, ok := m.cluster.Member(node); ok && other.Status == gossip.Alive && (enrolled || len(members) == 0) {
		h.seen[node] = true
	}
	at := m.cluster.Port.Presence(node)
	// An announcement counts only while it lasts: caches keep it for two minutes after a power cut.
	return h.seen[node] || at == peer.Proven || enrolled && (at == peer.Perhaps || slices.Contains(m.cluster.AnnouncedMembers(), node))
}
