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

// Register mounts the calls with which other members forward requests, and manage and look up credentials.
func (h *Handler) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathOrder, h.handleRequest)
	rpc.Handle(mux, PathAccess, h.handleRevokeCredential)
	rpc.Handle(mux, PathIssue, h.handleIssueCredential)
	rpc.Handle(mux, PathAccesses, h.handleListCredentials)
	rpc.Handle(mux, PathGranted, h.HandleGranted)
	rpc.Handle(mux, PathPage, h.handleWebCertificate)
}
