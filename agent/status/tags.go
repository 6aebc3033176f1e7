package status

import (
	"context"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// GossipTags gossips the present state of this host.
func (r *Reporter) GossipTags(ctx context.Context) {
	r.tagMu.Lock() // two callers at once could otherwise leave the older tags
	defer r.tagMu.Unlock()
	if err := r.cluster.Pool.SetTags(r.Tags()); err != nil && ctx.Err() == nil {
		r.log.Warn("tags not gossiped", "err", err)
	}
}

// roleInTerm returns the role that a member gossips. One that calls itself the master after its term, as a lost
// board does for a while, is not.
func roleInTerm(m gossip.Member, v cluster.View) api.Role {
	role := gossipedRole(m)
	if role == api.RoleMaster && v.Holder != "" && v.Holder != m.Node {
		return api.RoleStandby
	}
	return role
}

// Tags returns the gossip tags that describe this host. Tags that do not apply are left out.
func (r *Reporter) Tags() map[string]string {
	t := map[string]string{cluster.TagVersion: r.cluster.Version, cluster.TagPeerPort: strconv.Itoa(r.cluster.Config.Peer.Port), cluster.TagRole: string(r.role()), cluster.TagMachine: r.machineTag(),
		cluster.TagHealth: health.Digest(r.monitor.Conditions()), cluster.TagCatalog: r.catalogTag()}
	if at := r.cloudyAddress(); at != "" {
		t[cluster.TagCloudy] = at
	}
	if tag := r.domainsTag(); tag != "" {
		t[cluster.TagDomains] = tag
	}
	if r.cluster.Config.Candidate != nil {
		t[cluster.TagCandidate] = "1"
	}
	if r.host != nil && r.role() == api.RoleStandby {
		t[cluster.TagCopy] = string(r.copyAge())
	}
	if r.cluster.WantsVote() {
		t[cluster.TagVoter] = "1"
	}
	if r.cluster.Quorum != nil && r.cluster.Quorum.Suspended() {
		t[cluster.TagRenews] = "1"
	}
	if r.cluster.Forgets {
		t[cluster.TagForgets] = "1"
	}
	if e := r.endpoint(); e != "" && r.phase() == lease.Master {
		t[cluster.TagAPI] = e
	}
	if n := r.cluster.Term.Load(); n > 0 {
		t[cluster.TagTerm] = strconv.FormatUint(n, 10)
	}
	if n := r.cluster.Roster().Version; n > 0 {
		t[cluster.TagTrust] = strconv.FormatUint(n, 10)
	}
	return t
}
