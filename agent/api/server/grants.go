package server

import (
	"context"
	"errors"
	"net/http"

	"relevo.dev/relevo/agent/api"
)

// pathLogout revokes the access that asks. Every access may do that.
const pathLogout = "/v1/access/logout"

// handleAccess registers the requests about accesses.
func (s *Server) handleAccess(mux *http.ServeMux) {
	g := s.cfg.Grants
	if g == nil {
		return
	}
	handleGet(mux, "/v1/access", g.AccessList, func(v *api.AccessList) { emptyIfNil(&v.Access) })
	handlePost(mux, "/v1/access", func(ctx context.Context, in api.AccessRequest) (api.AccessCreated, error) {
		who, _ := api.WhoOf(ctx)
		if err := who.MayGive(in); err != nil {
			return api.AccessCreated{}, &deniedError{err}
		}
		return g.AccessCreate(ctx, in)
	}, api.AccessRequest.Target)
	handlePost(mux, "/v1/access/revoke", func(ctx context.Context, in accessName) (api.Done, error) { return g.AccessRevoke(ctx, in.Name) },
		func(in accessName) string { return in.Name })
	handlePost(mux, pathLogout, func(ctx context.Context, _ struct{}) (api.Done, error) {
		who, _ := api.WhoOf(ctx)
		if !who.Remote {
			return api.Done{}, errors.New("a local user has no access that could end")
		}
		return g.AccessRevoke(ctx, who.Name)
	}, func(struct{}) string { return "" })
}

// deniedError means that the sender may never do this, in contrast to "not now".
type deniedError struct{ error }

type accessName struct {
	Name string `json:"name"`
}
