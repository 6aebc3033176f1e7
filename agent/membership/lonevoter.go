package membership

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/gossip"
	"relevo.dev/relevo/agent/peer"
)

// foundLimit replaces answerLimit for a member that is there. A busy Pi Zero needs seconds for a handshake.
const foundLimit = 10 * time.Second

// hearing is what a host that votes alone has learnt of the others since its boot.
type hearing struct {
	mu       sync.Mutex
	answered map[string]bool
	found    map[string]bool // a member that was there stays here: it may be cut off again, and be the master
}

// hearOthers keeps a host that votes alone waiting until the others have told it what they have agreed on. They may
// have removed it, or its card may be an image from before they got their votes.
//
// Members of which there is no sign get one lease to show up, since they may really be off. So do members that this
// host does not know, if it knows none. For a member that was found it waits without a limit, whether that one is
// slow or refuses it.
func (m *Manager) hearOthers(ctx context.Context) error {
	defer m.cluster.Awaited.Store(nil)
	h := &hearing{answered: map[string]bool{}, found: map[string]bool{}}
	end := time.Now().Add(m.cluster.Config.LeaseTTL)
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
	nodes := slices.Concat(m.otherMembers(), m.cluster.Voters(true), slices.Collect(maps.Keys(h.found)))
	slices.Sort(nodes)
	return slices.DeleteFunc(slices.Compact(nodes), func(node string) bool {
		return h.answered[node] || m.cluster.Roster().WasRemoved(node) || m.cluster.Port.Guest(node) || m.leftGossip(node)
	})
}

// askUnheard asks each of them once. It returns errForgot if one knows more than this host's vote.
func (m *Manager) askUnheard(ctx context.Context, h *hearing) error {
	nodes := m.unheard(h)
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			if !m.knock(ctx, h, node) {
				return
			}
			ctx, cancel := context.WithTimeout(ctx, foundLimit)
			defer cancel()
			err := m.confirmPromise(ctx, node)
			if errors.Is(err, errForgot) {
				errs[i] = err
			}
			h.mu.Lock()
			defer h.mu.Unlock()
			h.answered[node] = err == nil
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// knock reports whether a node is found, after a look at its peer port.
func (m *Manager) knock(ctx context.Context, h *hearing, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	at := m.cluster.Port.Knock(ctx, node)
	h.mu.Lock()
	defer h.mu.Unlock()
	if at == peer.Proven || at == peer.Perhaps && slices.Contains(m.otherMembers(), node) {
		h.found[node] = true
	}
	return m.isFound(h, node)
}

// isFound reports whether there is a sign of a node. A name that the roster lacks needs a better one, or a guest or
// a stranger could invent members, and keep the cluster without a master.
func (m *Manager) isFound(h *hearing, node string) bool {
	members := m.otherMembers()
	enrolled := slices.Contains(members, node)
	other, gossiped := m.cluster.Member(node)
	_, called := m.cluster.Port.Callers()[node]
	if called || gossiped && other.Status == gossip.Alive && (enrolled || len(members) == 0) {
		h.found[node] = true
	}
	// An announcement counts only while it lasts: caches keep it for two minutes after a power cut.
	return h.found[node] || enrolled && slices.Contains(m.cluster.Announced(), node)
}
