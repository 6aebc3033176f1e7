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

// A guest is a board that others may get their hands on. It gossips, is watched, shows its services
// and sees everything; it decides nothing. The voters agreed on that when they let it in
// (quorum.Enrolled), and its certificate says so. Nothing here trusts the guest: the member that it
// calls refuses it, and drops tags that a guest must not gossip.

// authorizeGuest decides about each call of a guest (peer.PortConfig).
func (a *agent) authorizeGuest(c peer.Call) error {
	call := c.Proto
	if c.Request != nil {
		call = c.Request.URL.Path
	}
	if call == peer.ProtoHTTP || a.registry.mux.ForGuests(call) {
		return nil
	}
	if c.Request == nil {
		return fmt.Errorf("%s is a guest in this cluster, and %s is nothing for guests", c.Node, c.Proto)
	}
	err := fmt.Errorf("%s is a guest in this cluster: it sees everything and decides nothing. Type that on %s, or on another member that is no guest", c.Node, a.cluster.Config.Node)
	a.auditGuest(c, err)
	return err
}

// auditGuest records a refused order of a guest here, since the guest controls its own audit.
func (a *agent) auditGuest(c peer.Call, err error) {
	var in struct {
		api.Order
		Revoke  string            `json:"revoke"`  // of an accessChange
		Request api.AccessRequest `json:"request"` // of an accessOrder
		Node    string            // of an UnseatRequest
	}
	b, _ := io.ReadAll(io.LimitReader(c.Request.Body, rpc.MaxMessage))
	if json.Unmarshal(b, &in) != nil {
		return
	}
	if looks, _ := in.IsDryRun(); looks {
		return
	}
	action, target := in.Action(), in.To
	switch c.Request.URL.Path {
	case ops.PathOrder:
	case membership.PathUnseat: // the first step of that
		action, target = string(api.VerbRemove)+" --force", in.Node
	case ops.PathAccess:
		action, target = "access revoke", in.Revoke
	case ops.PathIssue:
		action, target = "access create", in.Request.Target()
	default:
		return
	}
	a.audit.RecordForwarded(c.Node, in.By, action, target, in.Why, err)
}

// permitted removes from a configuration what a guest cannot be.
func (a *agent) permitted(cfg *config.Config) *config.Config {
	if !a.cluster.Identity.Guest() {
		return cfg
	}
	if cfg.Candidate != nil {
		a.cluster.Log.Warn("this host is a guest in the cluster: it runs no control plane for it, whatever its configuration says")
	}
	out := *cfg
	out.Voter, out.Candidate = false, nil
	return &out
}

// configure applies the part of the configuration that is permitted, and possible on this host.
func (a *agent) configure() (*config.Config, error) {
	a.cluster.Config = a.permitted(a.cluster.Config)
	err := a.noteMemory()
	a.cluster.Live.Store(a.cluster.Config)
	return a.cluster.Config, err
}
