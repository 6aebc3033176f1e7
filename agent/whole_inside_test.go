package agent

import (
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/services/catalog"
)

// What the tests read again and again inside a running agent. They go through these functions, so that
// a change of a component changes this file, and not every test.

// ask returns what the agent of h answers to people and programs.
func (h *testHost) ask() answers { return h.agent.answers().(answers) }

// state returns what was agreed on, as far as h knows.
func (h *testHost) state() quorum.State { return h.agent.cluster.Quorum.State() }

// lastChange returns the newest change of the master, as far as h knows.
func (h *testHost) lastChange() quorum.Change {
	all := h.state().History
	return all[len(all)-1]
}

// apply has h, which is the arbiter, get a command agreed on.
func (h *testHost) apply(c quorum.Command) error {
	return h.agent.cluster.Quorum.Apply(h.w.t.Context(), c)
}

// arbiter returns the name of the arbiter that h knows; "" = none.
func (h *testHost) arbiter() string { return h.agent.cluster.Quorum.Leader() }

func (h *testHost) isArbiter() bool { return h.agent.cluster.Quorum.IsLeader() }

// becomeArbiter has whoever was elected hand over to this host.
func (h *testHost) becomeArbiter() {
	h.w.until(2*time.Minute, h.name+" is the arbiter", func() bool {
		if other := h.arbiter(); other != "" && other != h.name {
			_ = h.w.host(other).agent.cluster.Quorum.TransferTo(context.Background(), h.name) // it is tried again
		}
		return h.isArbiter()
	})
}

// servers returns the hosts in raft's configuration, with a vote or without.
func (h *testHost) servers() ([]quorum.Server, error) { return h.agent.cluster.Quorum.Servers() }

// voters returns the hosts that have a vote, as far as h knows.
func (h *testHost) voters() (names []string) {
	servers, _ := h.servers()
	for _, s := range servers {
		if s.Voter {
			names = append(names, s.Node)
		}
	}
	return names
}

// isVoter and isServer report what h knows of another host.
func (h *testHost) isVoter(node string) bool { return h.agent.cluster.IsVoter(node) }

func (h *testHost) isServer(node string) bool { return h.agent.cluster.IsServer(node) }

// term returns the newest term that h has heard of.
func (h *testHost) term() uint64 { return h.agent.cluster.Term.Load() }

func (h *testHost) phase() lease.Phase { return h.agent.cluster.Phase() }

// failure returns why h is not promoted again for a while after a failed promotion; "" = it may be.
func (h *testHost) failure() string { return h.agent.readiness.Failures.NotReady(h.w.now()) }

// members returns all that h has in its gossip pool.
func (h *testHost) members() []gossip.Member { return h.agent.cluster.Pool.Members() }

func (h *testHost) member(node string) (gossip.Member, bool) { return h.agent.cluster.Member(node) }

// hears reports whether node is alive, as h knows by gossip.
func (h *testHost) hears(node string) bool {
	return slices.ContainsFunc(h.members(), func(m gossip.Member) bool { return m.Node == node && m.Status == gossip.Alive })
}

// roster returns the roster that is in force on h.
func (h *testHost) roster() cluster.Roster { return h.agent.cluster.Roster() }

func (h *testHost) identity() *peer.Identity { return h.agent.cluster.Identity }

func (h *testHost) port() *peer.Port { return h.agent.cluster.Port }

func (h *testHost) catalog() *catalog.Catalog { return h.agent.services.Catalog }

// wasRemoved reports whether the agent of h believes that h was removed from the cluster.
func (h *testHost) wasRemoved() bool { return h.agent.membership.Removed() != nil }

// set changes the board of h while its agent runs.
func (h *testHost) set(change func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change()
}

// component returns the component of h's agent that has the type T.
func component[T any](h *testHost) T {
	i := slices.IndexFunc(h.agent.door.components, func(c any) bool { _, is := c.(T); return is })
	return h.agent.door.components[i].(T)
}
