package membership

import (
	"context"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// PathDeclaration is the route by which a member returns its [Declaration].
const PathDeclaration = "/v1/trust/word"

// One key protects the gossip of all members, so whoever has it can gossip anything in any member's
// name. Therefore the arbiter changes the voters only after asking the member itself, which answers
// with its certificate: does it want to vote, or does it leave? A stolen gossip key moves no vote.

// Declaration holds what a member declares about itself.
type Declaration struct {
	Voter     bool `json:"voter"`
	Candidate bool `json:"candidate"`
	Leaving   bool `json:"leaving,omitempty"`
	Forgets   bool `json:"forgets,omitempty"` // it keeps nothing over a boot, so it must not be a server of raft
	// DiskFailedFor is positive while it can store no vote.
	DiskFailedFor time.Duration `json:"disk_failed_for,omitempty"`
	at            time.Time
}

const (
	declarationValid = 8 * time.Second         // age up to which a declaration counts
	declarationFresh = 2500 * time.Millisecond // age up to which the member is not asked again
	maxDeclarations  = 64                      // members asked in one round
	enoughReserve    = 5                       // members in reserve that could replace all voters
)

func (m *Manager) handleDeclaration(context.Context, string, cluster.Empty) (Declaration, error) {
	return m.ownDeclaration(), nil
}

func (m *Manager) ownDeclaration() Declaration {
	d := Declaration{Voter: m.cluster.WantsVote(), Candidate: m.cluster.Config.Candidate != nil, Leaving: m.leaving.Load(), Forgets: m.cluster.VolatileState}
	if failure := m.cluster.DiskFailure(); failure != nil && failure.State {
		d.DiskFailedFor = max(1, m.cluster.Clock()-failure.Since)
	}
	return d
}

// declarationOf returns the newest declaration of node, if there is a valid one.
func (m *Manager) declarationOf(node string) (Declaration, bool) {
	if node == m.node {
		return m.ownDeclaration(), true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	d, ok := m.declarations[node]
	return d, ok && time.Since(d.at) < declarationValid
}

// worthAsking returns the members whose gossip tags ask for a change of the Raft servers. Members in reserve do so for
// ever. While enough of them keep declaring that they would vote, the rest is left out.
func (m *Manager) worthAsking(servers []quorum.Server) []gossip.Member {
	var needed, declared, rest []gossip.Member
	for _, other := range m.cluster.Pool.Members() {
		if other.Status != gossip.Alive || other.Node == m.node || !wantsChange(servers, other) {
			continue
		}
		server, _ := serverOf(servers, other.Node)
		d, valid := m.declarationOf(other.Node)
		switch {
		case server || other.Tags[cluster.TagCandidate] != "":
			needed = append(needed, other)
		case valid && d.Voter && !d.Leaving && !d.Forgets && d.DiskFailedFor <= 0:
			declared = append(declared, other)
		default:
			rest = append(rest, other)
		}
	}
	if len(declared) >= enoughReserve {
		return append(needed, declared[:enoughReserve]...)
	}
	return slices.Concat(needed, declared, rest)
}

// askForDeclarations asks, on the arbiter, the members whose gossip tags ask for a change of the Raft
// servers.
func (m *Manager) askForDeclarations(ctx context.Context) {
	if !m.cluster.Quorum.IsLeader() {
		return
	}
	servers, err := m.cluster.Quorum.Servers()
	if err != nil {
		return
	}
	var wg sync.WaitGroup
	asked := 0
	for _, other := range m.worthAsking(servers) {
		if asked >= maxDeclarations {
			break
		}
		if d, ok := m.declarationOf(other.Node); ok && time.Since(d.at) < declarationFresh {
			continue
		}
		asked++
		wg.Go(func() {
			var d Declaration
			if m.cluster.Ask(ctx, other.Node, PathDeclaration, cluster.Empty{}, &d) != nil {
				return
			}
			d.at = time.Now()
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.declarations == nil || len(m.declarations) >= 2*maxDeclarations {
				m.declarations = map[string]Declaration{}
			}
			m.declarations[other.Node] = d
		})
	}
	wg.Wait()
}
