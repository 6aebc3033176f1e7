// Package web is `relevo web`: it serves the page in static/, and passes the page's requests on to an agent.
//
// It runs as a user without a role. A session is an access, as of `relevo access create`, whose key the browser
// keeps. So the agents decide what a person may do, and any server can answer. The agent of this board is asked
// only for the certificate, for the members' addresses, and to turn a login into an access.
//
// Nothing runs between requests.
package web

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"relevo.dev/relevo/agent/api"
)

const (
	maxBody = 4 << 10
	// policy permits the page's own files, and no way from a text to markup.
	policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; " +
		"form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)

// Agent is the agent of this board; see [api.Pages].
type Agent interface {
	Ahead() time.Duration
	Page(context.Context) (api.Page, error)
	PageCertificate(context.Context, api.PageKey) (api.PageCertificate, error)
	Session(context.Context, api.Login) (api.AccessCreated, error)
}

// Config holds what a [Server] needs.
type Config struct {
	Agent    Agent
	StateDir string
	Log      *slog.Logger
	// Via opens a plain connection to a member; nil = TCP.
	Via func(ctx context.Context, network, addr string) (net.Conn, error)
}

// Server answers browsers.
type Server struct {
	cfg       Config
	identity  *identity
	sessions  sessions
	lastLogin lastLogin
	// strangers limits the work for requests without a known session.
	strangers *rate.Limiter
	routes    http.Handler
}

// New returns a Server. It asks the agent nothing yet.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, identity: loadIdentity(cfg), strangers: rate.NewLimiter(rate.Every(100*time.Millisecond), 40)}
	mux := http.NewServeMux()
	handleFiles(mux)
	mux.HandleFunc("GET /ca.crt", s.serveCA)
	mux.HandleFunc("POST /api/login", s.login)
	mux.HandleFunc("POST /api/logout", s.withSession(s.logout))
	mux.HandleFunc("POST /api/qr", s.withSession(serveQR))
	mux.HandleFunc("POST /api/do", s.withSession(forward))
	for _, route := range api.Routes {
		if route.ForBrowsers() {
			mux.HandleFunc("GET /api/"+strings.TrimPrefix(route.Path, "/v1/"), s.withSession(forward))
		}
	}
	s.routes = http.NewCrossOriginProtection().Handler(http.MaxBytesHandler(mux, maxBody))
	return s
}

// Close closes the connections to agents.
func (s *Server) Close() { s.sessions.close() }

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	s.routes.ServeHTTP(w, r)
}

func answer(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	json.NewEncoder(w).Encode(v)
}

func fail(w http.ResponseWriter, code int, why string) { answer(w, code, api.Failure{Error: why}) }

// decode reads the body of a request. If it cannot, it answers.
func decode(w http.ResponseWriter, r *http.Request, v any) bool {
	err := json.NewDecoder(r.Body).Decode(v)
	if err != nil {
		fail(w, http.StatusBadRequest, "the request is not understood: "+err.Error())
	}
	return err == nil
}

// allowed counts a request against a limit. Beyond it, it answers.
func allowed(w http.ResponseWriter, limit *rate.Limiter) bool {
	ok := limit.Allow()
	if !ok {
		w.Header().Set("Retry-After", "1")
		fail(w, http.StatusTooManyRequests, "there are too many requests: try again in a moment")
	}
	return ok
}
