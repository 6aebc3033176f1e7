package agent

import (
	"encoding/json"
	"fmt"
	"io"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/agent/util/wait"
)

// Each route names the lowest rank that may call it (rpc.Rights). Nothing here trusts the caller: the host that it calls
// refuses the call, and drops the tags that it must not gossip.

// authorize returns an error unless a host may make this call to the peer port. It audits a refused request.
func (a *agent) authorize(c peer.Call) error {
	rights := a.registry.mux.Rights(c.Request.URL.Path)
	if own := a.cluster.Identity.Rank(); c.Rank >= rights.Caller && own < rights.Callee {
		return fmt.Errorf("it is a %s, and only servers answer that", own)
	}
	if c.Rank >= rights.Caller {
		return nil
	}
	if peer.RankOf(peer.CertOf(c.Request.Context())) > c.Rank {
		wait.Wake(a.cluster.UnknownCaller) // It may have been promoted a moment ago.
	}
	err := fmt.Errorf("%s is a %s in this cluster, and that needs a %s", c.Node, c.Rank, rights.Caller)
	a.auditRefusal(c, err)
	return err
}

// auditRefusal records a refused request in this host's audit log, since the caller controls its own log.
func (a *agent) auditRefusal(call peer.Call, refusal error) {
	var request struct { // the fields of all bodies that are audited
		api.Order
		Revoke  string            `json:"revoke"`  // sent to ops.PathRevokeCredential
		Request api.AccessRequest `json:"request"` // sent to ops.PathIssueCredential
		Node    string            // sent to membership.PathUnseat
	}
	body, _ := io.ReadAll(io.LimitReader(call.Request.Body, rpc.MaxMessage))
	if json.Unmarshal(body, &request) != nil {
		return
	}
	if dryRun, _ := request.IsDryRun(); dryRun {
		return
	}
	record := func(action, target string) {
		a.audit.RecordForwarded(call.Node, request.By, action, target, request.Why, refusal)
	}
	switch call.Request.URL.Path {
	case ops.PathRequest:
		record(request.Action(), request.To)
	case membership.PathUnseat: // the first step of a forced removal
		record(string(api.VerbRemove)+" --force", request.Node)
	case ops.PathRevokeCredential:
		record("access revoke", request.Revoke)
	case ops.PathIssueCredential:
		record("access create", request.Request.Target())
	}
}

// restrictToRank returns cfg without what this host's certificate does not allow: only a server is a candidate, and a
// guest does not vote.
func (a *agent) restrictToRank(cfg *config.Config) *config.Config {
	rank := a.startRank
	if rank == peer.Server {
		return cfg
	}
	if cfg.Candidate != nil {
		a.cluster.Log.Warn("this host is a " + rank.String() + " in the cluster: it runs no control plane for it, whatever its configuration says")
	}
	restricted := *cfg
	restricted.Voter = cfg.Voter && rank != peer.Guest
	restricted.Candidate = nil
	return &restricted
}

// awaitedPromotion returns a channel that is closed when this host may be the candidate that its configuration asks
// for. Only a new agent can be that. It is nil on any other host.
func (a *agent) awaitedPromotion() <-chan struct{} {
	if !a.cluster.IgnoresCandidate {
		return nil
	}
	return a.trust.Promoted
}
