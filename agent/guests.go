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
)

// A guest is a host that untrusted people may have physical access to. It gossips, is monitored, announces its
// services and reads everything, but decides nothing. The voters agreed on that when they admitted it
// (quorum.Enrolled), and its certificate says so. Nothing here trusts the guest: the member that it calls refuses
// the call, and drops the tags that a guest must not gossip.

// authorizeGuest returns an error unless a guest may make this call to the peer port. It audits a refused request.
func (a *agent) authorizeGuest(c peer.Call) error {
	if c.Request == nil { // a new connection
		// HTTP is allowed here, because each of its requests is checked below.
		if c.Proto == peer.ProtoHTTP || a.registry.mux.ForGuests(c.Proto) {
			return nil
		}
		return fmt.Errorf("%s is a guest in this cluster, and %s is nothing for guests", c.Node, c.Proto)
	}
	if a.registry.mux.ForGuests(c.Request.URL.Path) {
		return nil
	}
	err := fmt.Errorf("%s is a guest in this cluster: it sees everything and decides nothing. "+
		"Type that on %s, or on another member that is no guest", c.Node, a.cluster.Config.Node)
	a.auditGuest(c, err)
	return err
}

// auditGuest records a guest's refused request in this host's audit log, since the guest controls its own log.
func (a *agent) auditGuest(call peer.Call, refusal error) {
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

// restrictIfGuest returns cfg without the roles of voter and candidate if this host is a guest.
func (a *agent) restrictIfGuest(cfg *config.Config) *config.Config {
	if !a.cluster.Identity.Guest() {
		return cfg
	}
	if cfg.Candidate != nil {
		a.cluster.Log.Warn("this host is a guest in the cluster: it runs no control plane for it, whatever its configuration says")
	}
	restricted := *cfg
	restricted.Voter = false
	restricted.Candidate = nil
	return &restricted
}
