package ops

import (
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
)

// Paths of the calls between members.
const (
	PathRequest          = "/v1/order"
	PathRevokeCredential = "/v1/access"
	PathIssueCredential  = "/v1/access/issue"
	PathListCredentials  = "/v1/access/list"
	PathGranted          = "/v1/access/granted"
)

// Register mounts the calls with which other members forward requests, and manage and look up credentials.
func (h *Handler) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathRequest, rpc.Servers, h.handleRequest)
	rpc.Handle(mux, PathRevokeCredential, rpc.Servers, h.handleRevokeCredential)
	rpc.Handle(mux, PathIssueCredential, rpc.Servers, h.handleIssueCredential)
	rpc.Handle(mux, PathListCredentials, rpc.Servers, h.handleListCredentials)
	rpc.Handle(mux, PathGranted, rpc.Members, h.HandleGranted)
	rpc.Handle(mux, cluster.PathWebCertificate, rpc.AmongServers, h.cluster.HandleWebCertificate)
}
