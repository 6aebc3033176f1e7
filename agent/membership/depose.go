package membership

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
)

// The arbiter carries out removals, and cannot remove itself. If somebody stole its board, it may also
// ignore the order. So to remove the arbiter, the other voters first refuse all connections with it.
// To them that is as if the arbiter had lost its power: they elect another one, which removes it.

const (
	// PathUnseat is the route by which a voter is asked to have another arbiter elected.
	PathUnseat = "/v1/trust/unseat"
	// PathShun is the route by which a voter is asked to refuse connections with the arbiter.
	PathShun = "/v1/trust/shun"

	shunFor     = 30 * time.Second // a removed host is refused for ever
	unseatLimit = 20 * time.Second
)

// UnseatRequest names the arbiter to replace, and the person who orders it.
type UnseatRequest struct {
	Node string `json:"node"`
	By   string `json:"by"`
}

// Depose has another arbiter elected if node is the arbiter. If this host has no vote, it asks the
// voters to do it.
func (m *Manager) Depose(ctx context.Context, node, by string) error {
	in := UnseatRequest{node, by}
	if m.cluster.IsVoter(m.node) {
		_, err := m.handleUnseat(ctx, m.node, in)
		return err
	}
	arbiter := func() string { return cmp.Or(m.cluster.Quorum.Leader(), m.cluster.FindArbiter(ctx)) }
	err := error(cluster.ErrNoArbiter)
	for _, voter := range m.cluster.Voters(false) {
		if arbiter() != node {
			return nil
		}
		if voter == node {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, unseatLimit+5*time.Second)
		err = m.cluster.Port.PostJSON(ctx, voter, PathUnseat, in, nil)
		cancel()
	}
	if arbiter() != node {
		return nil
	}
	return err
}

// handleUnseat makes this voter and the others refuse connections with the arbiter, and returns when
// another arbiter is ready.
func (m *Manager) handleUnseat(ctx context.Context, from string, in UnseatRequest) (_ cluster.Empty, err error) {
	if in.Node == m.node || m.cluster.Quorum.Leader() != in.Node {
		return cluster.Empty{}, nil
	}
	defer func() { m.audit.RecordForwarded(from, in.By, "unseat", in.Node, "", err) }()
	switch {
	case !strings.HasSuffix(in.By, "@"+from):
		return cluster.Empty{}, fmt.Errorf("the order names %q, but it came from %s", in.By, from)
	case !m.cluster.IsVoter(m.node):
		return cluster.Empty{}, fmt.Errorf("%s does not vote", m.node)
	}
	if err := m.majorityWithout(in.Node); err != nil {
		return cluster.Empty{}, err
	}
	servers, err := m.cluster.Servers()
	if err != nil {
		return cluster.Empty{}, err
	}
	m.log.Warn("the arbiter is to be removed: the other voters elect another one", "arbiter", in.Node, "by", in.By)
	ctx, cancel := context.WithTimeout(ctx, unseatLimit)
	defer cancel()
	m.cluster.Port.Shun(in.Node, shunFor)
	var wg sync.WaitGroup
	for _, s := range servers {
		if s.Voter && s.Node != in.Node && s.Node != m.node {
			wg.Go(func() {
				if err := m.cluster.Ask(ctx, s.Node, PathShun, in, nil); err != nil {
					m.log.Warn("a voter may keep the arbiter that is to be removed", "voter", s.Node, "err", err)
				}
			})
		}
	}
	wg.Wait()
	t := time.NewTicker(cluster.ArbiterPoll)
	defer t.Stop()
	for {
		if now := m.cluster.Quorum.Leader(); now != "" && now != in.Node && m.arbiterWorks(ctx) {
			return cluster.Empty{}, nil
		}
		select {
		case <-ctx.Done():
			return cluster.Empty{}, fmt.Errorf("no other arbiter was elected within %v", unseatLimit)
		case <-t.C:
		}
	}
}

// HandleShun makes this host refuse connections with the arbiter, because another voter asks for it.
// It refuses them with the arbiter only: otherwise an arbiter that is to be removed could separate the
// other voters from each other.
func (m *Manager) HandleShun(_ context.Context, from string, in UnseatRequest) (cluster.Empty, error) {
	if !m.cluster.IsVoter(from) || in.Node == m.node || in.Node != m.cluster.Quorum.Leader() {
		return cluster.Empty{}, fmt.Errorf("%s does not vote, or %s is not the arbiter here", from, in.Node)
	}
	m.log.Warn("refusing connections with the arbiter, which is to be removed", "arbiter", in.Node, "by", in.By, "from", from)
	m.cluster.Port.Shun(in.Node, shunFor)
	return cluster.Empty{}, nil
}

// arbiterWorks reports whether the arbiter has applied its log, and decides.
func (m *Manager) arbiterWorks(ctx context.Context) bool {
	_, err := m.mastership.ForecastNow(ctx)
	return err == nil
}
