package testcluster

import (
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/services/catalog"
)

// What the tests read again and again inside a running agent. They go through these functions, so that
// a change of a component changes this file, and not every test.

// Ask returns what the agent of h answers to people and programs.
func (h *Host) Ask() agent.Answers {
	h.World.asked.Add(1)
	return h.Agent.Answers()
}

// Doctor returns all that the agent of h finds for `relevo doctor`.
func (h *Host) Doctor() (all []api.Finding) {
	h.Ask().Doctor(h.World.T.Context(), func(more ...api.Finding) { all = append(all, more...) })
	return all
}

// State returns what was agreed on, as far as h knows.
func (h *Host) State() quorum.State { return h.Agent.Cluster.Quorum.State() }

// LastChange returns the newest change of the master, as far as h knows.
func (h *Host) LastChange() quorum.Change {
	all := h.State().History
	return all[len(all)-1]
}

// Apply has h, which is the arbiter, get a command agreed on.
func (h *Host) Apply(c quorum.Command) error {
	return h.Agent.Cluster.Quorum.Apply(h.World.T.Context(), c)
}

// Arbiter returns the name of the arbiter that h knows; "" = none.
func (h *Host) Arbiter() string { return h.Agent.Cluster.Quorum.Leader() }

func (h *Host) IsArbiter() bool { return h.Agent.Cluster.Quorum.IsLeader() }

// BecomeArbiter has whoever was elected hand over to this host.
func (h *Host) BecomeArbiter() {
	h.World.Until(2*time.Minute, h.Name+" is the arbiter", func() bool {
		if other := h.Arbiter(); other != "" && other != h.Name {
			_ = h.World.Host(other).Agent.Cluster.Quorum.TransferTo(context.Background(), h.Name) // it is tried again
		}
		return h.IsArbiter()
	})
}

// Servers returns the hosts in raft's configuration, with a vote or without.
func (h *Host) Servers() ([]quorum.Server, error) { return h.Agent.Cluster.Quorum.Servers() }

// Voters returns the hosts that have a vote, as far as h knows.
func (h *Host) Voters() (names []string) {
	servers, _ := h.Servers()
	for _, s := range servers {
		if s.Voter {
			names = append(names, s.Node)
		}
	}
	return names
}

// IsVoter and IsServer report what h knows of another host.
func (h *Host) IsVoter(node string) bool { return h.Agent.Cluster.IsVoter(node) }

func (h *Host) InRaft(node string) bool { return h.Agent.Cluster.InRaft(node) }

// Term returns the newest term that h has heard of.
func (h *Host) Term() uint64 { return h.Agent.Cluster.Term.Load() }

func (h *Host) Phase() lease.Phase { return h.Agent.Cluster.Phase() }

// Failure returns why h is not promoted again for a while after a failed promotion; "" = it may be.
func (h *Host) Failure() string { return h.Agent.Readiness.Failures.BackoffReason(h.World.Now()) }

// Members returns all that h has in its gossip pool.
func (h *Host) Members() []gossip.Member { return h.Agent.Cluster.Pool.Members() }

func (h *Host) Member(node string) (gossip.Member, bool) { return h.Agent.Cluster.Member(node) }

// Hears reports whether node is alive, as h knows by gossip.
func (h *Host) Hears(node string) bool {
	return slices.ContainsFunc(h.Members(), func(m gossip.Member) bool { return m.Node == node && m.Status == gossip.Alive })
}

// Roster returns the roster that is in force on h.
func (h *Host) Roster() cluster.Roster { return h.Agent.Cluster.Roster() }

func (h *Host) Identity() *peer.Identity { return h.Agent.Cluster.Identity }

func (h *Host) Port() *peer.Port { return h.Agent.Cluster.Port }

func (h *Host) Catalog() *catalog.Catalog { return h.Agent.Services.Catalog }

// WasRemoved reports whether the agent of h believes that h was removed from the cluster.
func (h *Host) WasRemoved() bool { return h.Agent.Membership.Removed() != nil }

// Set changes the board of h while its agent runs.
func (h *Host) Set(change func()) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	change()
}

// Component returns the component of h's agent that has the type T.
func Component[T any](h *Host) T {
	i := slices.IndexFunc(h.Agent.Components, func(c any) bool { _, is := c.(T); return is })
	return h.Agent.Components[i].(T)
}
