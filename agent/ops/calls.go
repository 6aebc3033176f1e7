package ops

import "relevo.dev/relevo/agent/cluster/rpc"

// Paths of the calls between members.
const (
	PathOrder    = "/v1/order"
	PathAccess   = "/v1/access"
	PathIssue    = "/v1/access/issue"
	PathAccesses = "/v1/access/list"
	PathGranted  = "/v1/access/granted"
	PathPage     = "/v1/web/certificate"
)

// Register mounts the calls that bring orders and questions about accesses to this host.
func (h *Handler) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathOrder, h.handleOrder)
	rpc.Handle(mux, PathAccess, h.handleAccessRevoke)
	rpc.Handle(mux, PathIssue, h.handleAccessIssue)
	rpc.Handle(mux, PathAccesses, h.handleAccessList)
	rpc.Handle(mux, PathGranted, h.HandleGranted)
	rpc.Handle(mux, PathPage, h.handlePageCertificate)
}
