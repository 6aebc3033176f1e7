package orders

import "relevo.dev/relevo/agent/calls"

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
func (h *Handler) Register(mux *calls.Mux) {
	calls.Handle(mux, PathOrder, h.handleOrder)
	calls.Handle(mux, PathAccess, h.handleAccessRevoke)
	calls.Handle(mux, PathIssue, h.handleAccessIssue)
	calls.Handle(mux, PathAccesses, h.handleAccessList)
	calls.Handle(mux, PathGranted, h.HandleGranted)
	calls.Handle(mux, PathPage, h.handlePageCertificate)
}
