package server

import (
	"context"
	"errors"
	"net/http"

	"relevo.dev/relevo/agent/api"
)

const (
	pathPage        = "/v1/web"
	pathCertificate = "/v1/web/certificate"
	pathLogin       = "/v1/web/login"
	pathSession     = "/v1/web/session"
)

// pageRoutes returns the handler for the requests that [api.PageUser] may make. Anybody in the LAN can make the page
// try a code, so only a success is written to the audit.
func (s *Server) pageRoutes() *http.ServeMux {
	mux, p := http.NewServeMux(), s.cfg.Pages
	if p == nil {
		return mux
	}
	handleGet(mux, pathPage, p.Page, func(*api.Page) {})
	handlePost(mux, pathCertificate, p.PageCertificate, func(api.PageKey) string { return "" })
	handlePost(mux, pathSession, func(ctx context.Context, l api.Login) (api.AccessCreated, error) {
		made, err := p.Session(ctx, l)
		if err == nil {
			s.report(api.Event{Who: api.Who{Name: made.Access.Name, From: "the web UI"}, Action: "web session", Target: string(made.Access.Role), Outcome: api.Carried})
		}
		return made, err
	}, func(api.Login) string { return "" })
	return mux
}

// withPage adds the requests of the page to h, the handler of the socket.
func (s *Server) withPage(h http.Handler) http.Handler {
	page := s.pageRoutes()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := page.Handler(r); pattern != "" {
			if who := s.localCaller(r); who.Name == api.PageUser || who.Role == api.Admin {
				page.ServeHTTP(w, r)
				return
			}
		}
		h.ServeHTTP(w, r)
	})
}

// handleLogin registers the request for a login.
func (s *Server) handleLogin(mux *http.ServeMux) {
	if s.cfg.Pages == nil {
		return
	}
	handlePost(mux, pathLogin, func(ctx context.Context, in api.AccessRequest) (api.Login, error) {
		if who, _ := api.WhoOf(ctx); who.Remote { // the login would outlive the revocation of its maker
			return api.Login{}, &deniedError{errors.New("a login is made on the host that has the web UI: type `sudo relevo web login` there")}
		}
		return s.cfg.Pages.Login(ctx, in)
	}, api.AccessRequest.Target)
}
