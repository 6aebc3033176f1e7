package membership

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/audit"
)

// PathGoodbye is the route by which a member says that it leaves.
const PathGoodbye = "/v1/trust/goodbye"

type (
	// GoodbyeRequest says that the sender leaves.
	GoodbyeRequest struct {
		// Remove asks the arbiter to remove the sender, so that another board may take its name. By and Why
		// tell the others who had it leave, and for what reason.
		Remove bool   `json:"remove,omitempty"`
		By     string `json:"by,omitempty"`
		Why    string `json:"why,omitempty"`
		// RenamedTo is that of [api.Order].
		RenamedTo string `json:"renamed_to,omitempty"`
	}
	// GoodbyeReply tells whether the sender was removed.
	GoodbyeReply struct {
		Removed bool `json:"removed,omitempty"`
	}
)

const (
	// goodbyeKept is the time for which a goodbye is kept although its member is alive: gossip needs a
	// moment to show that the member left.
	goodbyeKept = time.Minute
	maxGoodbyes = 128
	// removalLimit is how long a host that leaves asks for its removal: another voter may be about to
	// become the arbiter.
	removalLimit = 8 * time.Second
	removalRetry = 500 * time.Millisecond
)

// sayGoodbye tells every member that this host leaves, because gossip alone does not count. It
// returns how many members heard it, and how many there are that have not left themselves.
func (m *Manager) sayGoodbye(ctx context.Context) (heard, others int) {
	m.leaving.Store(true)
	var wg sync.WaitGroup
	var n atomic.Int32
	for _, other := range m.cluster.KnownMembers() {
		if other.Node == m.node || other.Status == gossip.Left {
			continue
		}
		others++
		if other.Status == gossip.Alive {
			wg.Go(func() {
				if err := m.cluster.Ask(ctx, other.Node, PathGoodbye, GoodbyeRequest{}, nil); err != nil {
					m.log.Debug("a member did not hear that this host leaves", "node", other.Node, "err", err)
					return
				}
				n.Add(1)
			})
		}
	}
	wg.Wait()
	return int(n.Load()), others
}

func (m *Manager) handleGoodbye(ctx context.Context, from string, in GoodbyeRequest) (GoodbyeReply, error) {
	m.mu.Lock()
	if m.goodbyes == nil || len(m.goodbyes) >= maxGoodbyes {
		m.goodbyes = map[string]time.Time{}
	}
	_, again := m.goodbyes[from]
	m.goodbyes[from] = time.Now()
	m.mu.Unlock()
	if !again && m.cluster.Quorum.IsLeader() {
		m.audit.Note(audit.Record{By: "the host itself", From: audit.FromMember + from, Action: "leave", Target: from, Outcome: api.Carried})
	}
	if !in.Remove {
		return GoodbyeReply{}, nil
	}
	if from == m.node {
		return GoodbyeReply{}, fmt.Errorf("%s is the arbiter, which cannot remove itself", m.node)
	}
	if !strings.HasSuffix(in.By, "@"+from) {
		return GoodbyeReply{}, fmt.Errorf("the goodbye names %q, but it came from %s", in.By, from)
	}
	expel := quorum.Expel(from, in.By, quorum.LeftReason(in.Why))
	if peer.ValidNode(in.RenamedTo) == nil {
		expel.Nodes = []string{in.RenamedTo}
	}
	if err := m.expel(ctx, expel); err != nil {
		return GoodbyeReply{}, err
	}
	m.timeline.Note("%s has left", from)
	return GoodbyeReply{Removed: true}, nil
}

// askForRemoval has the arbiter remove this host, which leaves. It reports whether that was done.
func (m *Manager) askForRemoval(ctx context.Context, o api.Order) bool {
	ctx, cancel := context.WithTimeout(ctx, removalLimit)
	defer cancel()
	t := time.NewTicker(removalRetry)
	defer t.Stop()
	for {
		m.resignAsArbiter(ctx) // The master may have handed the role back before it heard the goodbye.
		r, err := cluster.CallArbiter(ctx, m.cluster.Arbiter, PathGoodbye, GoodbyeRequest{Remove: true, By: o.By, Why: o.Why, RenamedTo: o.RenamedTo}, m.handleGoodbye)
		if err == nil {
			return r.Removed
		}
		// The answer may be lost: a removed host is cut off at once.
		if _, removed := m.askWhyRefused(ctx); removed {
			return true
		}
		select {
		case <-ctx.Done():
			m.log.Warn("this host has left, and was not removed from the list of members", "err", err)
			return false
		case <-t.C:
		}
	}
}

func (m *Manager) saidGoodbye(node string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.goodbyes[node]
	return ok
}

// forgetGoodbye forgets the goodbye of a member that has come back.
func (m *Manager) forgetGoodbye(node string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if at, ok := m.goodbyes[node]; ok && time.Since(at) > goodbyeKept {
		delete(m.goodbyes, node)
	}
}
