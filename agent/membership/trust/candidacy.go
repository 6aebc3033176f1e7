package trust

import (
	"cmp"
	"context"
	"net"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
)

// PathCandidacy is the route by which a server asks the master what a new host needs to become a candidate.
const PathCandidacy = "/v1/trust/candidacy"

// masterSettings is the response on [PathCandidacy].
type masterSettings struct {
	peer.Candidacy
	LeaseTTL time.Duration `json:"lease_ttl,omitempty"`
}

// candidacy returns what a host that joins needs to become a candidate, and the cluster's lease_ttl. Only the master surely knows. If
// it does not answer, the settings of this host serve. nil: nobody knows, or each
// host finds them out by itself.
func (r *Registrar) candidacy(ctx context.Context) (*peer.Candidacy, time.Duration) {
	var c masterSettings
	st := r.cluster.Quorum.State()
	if st.Holder != "" && st.Holder != r.node && !st.Released {
		if err := r.cluster.Ask(ctx, st.Holder, PathCandidacy, cluster.Empty{}, &c); err != nil {
			r.log.Debug("the master was not asked what a candidate needs", "err", err)
		}
		c.Node = st.Holder
	}
	ttl := r.cluster.Config.LeaseTTL
	if st.Holder != r.node {
		ttl = cmp.Or(c.LeaseTTL, st.TTL, ttl) // the state has the longest of this term, which may have been lowered since
	}
	if c.Empty() {
		c, _ = r.handleCandidacy(ctx, r.node, cluster.Empty{})
	}
	if c.Empty() {
		return nil, ttl
	}
	if at, err := r.cluster.Resolve(c.Node); err == nil {
		c.Address, _, _ = net.SplitHostPort(at)
	}
	return &c.Candidacy, ttl
}

// handleCandidacy tells what this host runs as the master.
func (r *Registrar) handleCandidacy(ctx context.Context, _ string, _ cluster.Empty) (masterSettings, error) {
	c := peer.Candidacy{Node: r.node, Section: r.cluster.Config.Candidate.Shared()}
	if live := r.cluster.Live.Load().Candidate; live != nil {
		c.Synchronous = live.Replica.Synchronous
		c.PodFailover = live.PodFailover
	}
	if c.Section != "" && r.host != nil && r.host.UnitFiles != nil {
		c.Units = r.host.UnitFiles(ctx)
	}
	if c.Section == "" && r.host != nil && r.host.K3sSettings != nil {
		c.K3s = r.host.K3sSettings(ctx)
	}
	return masterSettings{c, r.cluster.Config.LeaseTTL}, nil
}
