package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/api"
)

func (s *Server) socketHandler() http.Handler {
	return s.withStreams(bounded(s.withPage(s.guard(withStacks(s.routes()), s.localCaller))))
}

// routes returns the handler for all questions and orders. guard must wrap it.
func (s *Server) routes() http.Handler {
	src := s.cfg.Source
	mux := http.NewServeMux()
	handleGet(mux, "/v1/status", src.Status, func(v *api.Status) { emptyIfNil(&v.Standbys); emptyIfNil(&v.Problems) })
	handleGet(mux, "/v1/members", src.Members, func(v *api.Members) { emptyIfNil(&v.Members) })
	handle(mux, http.MethodGet, "/v1/services", func(w http.ResponseWriter, r *http.Request) {
		ask := src.Services
		if r.URL.Query().Has("browse") {
			ask = src.Browse
		}
		respond(w, r, ask, tidyServices)
	})
	handleGet(mux, "/v1/health", src.Health, func(v *api.Health) { emptyIfNil(&v.Nodes) })
	handleGet(mux, "/v1/history", src.History, func(v *api.History) { emptyIfNil(&v.Changes) })
	handleGet(mux, "/v1/rotation", src.Rotation, func(*api.Rotation) {})
	handleGet(mux, "/v1/tokens", src.Tokens, func(v *api.Tokens) { emptyIfNil(&v.Tokens) })
	handle(mux, http.MethodGet, "/v1/explain", func(w http.ResponseWriter, r *http.Request) {
		term, err := strconv.ParseUint(cmp.Or(r.URL.Query().Get("term"), "0"), 10, 64)
		if err != nil {
			writeError(w, http.StatusBadRequest, "the term must be a number")
			return
		}
		respond(w, r, func(ctx context.Context) (api.Explanation, error) { return src.Explain(ctx, term) }, func(v *api.Explanation) { emptyIfNil(&v.Views) })
	})
	s.handleOrders(mux)
	s.handleAccess(mux)
	if s.cfg.Doctor != nil {
		handle(mux, http.MethodGet, "/v1/doctor", s.doctor)
	}
	s.handleLogin(mux)
	if s.cfg.Days != nil {
		handleGet(mux, "/v1/health/day", s.cfg.Days, func(*api.Days) {})
	}
	for _, q := range s.cfg.Questions {
		handle(mux, http.MethodGet, q.path, q.answer)
	}
	if s.cfg.Audit != nil {
		handleGet(mux, "/v1/audit", s.cfg.Audit, func(v *api.Audit) { emptyIfNil(&v.Records) })
	}
	handle(mux, http.MethodGet, "/metrics", s.metrics)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.cfg.Now != nil && r.Method == http.MethodGet { // an order may take minutes
			w.Header().Set("Date", s.cfg.Now().UTC().Format(http.TimeFormat))
		}
		mux.ServeHTTP(w, r)
	})
}

// doctor answers with all findings, or with each part as soon as it is known: a host that is down costs seconds.
func (s *Server) doctor(w http.ResponseWriter, r *http.Request) {
	if !r.URL.Query().Has("stream") {
		all := api.Doctor{Findings: []api.Finding{}}
		s.cfg.Doctor(r.Context(), func(more ...api.Finding) { all.Findings = append(all.Findings, more...) })
		writeJSON(w, all)
		return
	}
	s.cfg.Doctor(r.Context(), func(more ...api.Finding) {
		if len(more) > 0 {
			writeJSON(w, api.Doctor{Findings: more})
			_ = http.NewResponseController(w).Flush() // It fails if the client has gone, which ends the context.
		}
	})
}

func tidyServices(v *api.Services) {
	emptyIfNil(&v.Problems)
	v.Services = append([]api.Service{}, v.Services...)
	for i := range v.Services {
		emptyIfNil(&v.Services[i].Addresses)
	}
}

// tcpHandler answers machines without credentials. It only reads, and shows nothing that hosts
// on the LAN may not know.
func (s *Server) tcpHandler() http.Handler {
	mux := http.NewServeMux()
	handle(mux, http.MethodGet, "/metrics", s.metrics)
	handle(mux, http.MethodGet, "/healthz", probe(s.cfg.Source.Alive))
	handle(mux, http.MethodGet, "/readyz", probe(s.cfg.Source.Ready))
	return bounded(s.checkHost(mux))
}

// bounded limits the time of every request, and refuses a body where nothing reads it.
func bounded(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		if r.ContentLength != 0 && r.Method != http.MethodPost {
			writeError(w, http.StatusRequestEntityTooLarge, "this request takes no body")
			return
		}
		limit := api.AskTimeout
		if r.Method == http.MethodPost {
			limit = api.OrderTimeout
		}
		ctx, cancel := context.WithTimeout(r.Context(), limit)
		defer cancel()
		h.ServeHTTP(w, r.WithContext(ctx))
	})
}

// checkHost refuses requests for foreign host names. Otherwise a web page could read the
// answers through a browser on the LAN, with a name that resolves to this host (DNS rebinding).
func (s *Server) checkHost(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hostname, _ := os.Hostname() // without it the other names still count
		if !isOwnHost(r.Host, s.cfg.Node, hostname, os.DirFS("/etc")) {
			writeError(w, http.StatusForbidden, "this agent does not answer requests for that host name: use its IP address, or add its full name to its /etc/hosts")
			return
		}
		if o := r.Header.Get("Origin"); o != "" {
			if u, err := url.Parse(o); err != nil || u.Host != r.Host {
				writeError(w, http.StatusForbidden, "requests from pages of other sites are refused")
				return
			}
		}
		h.ServeHTTP(w, r)
	})
}

// emptyIfNil replaces a nil list by an empty one: scripts expect [], not null.
func emptyIfNil[T any](list *[]T) {
	if *list == nil {
		*list = []T{}
	}
}

// handle mounts a route. One that [api.Routes] lacks would be missing from the reference and from the web UI.
func handle(mux *http.ServeMux, method, path string, h http.HandlerFunc) {
	if !api.IsRoute(method, path) {
		panic(method + " " + path + " is not in api.Routes")
	}
	mux.HandleFunc(method+" "+path, h)
}

// handleGet registers one question; tidy completes the answer for JSON. Others may be reading
// the lists of the answer: tidy replaces them and never changes them.
func handleGet[T any](mux *http.ServeMux, path string, ask func(context.Context) (T, error), tidy func(*T)) {
	handle(mux, http.MethodGet, path, func(w http.ResponseWriter, r *http.Request) { respond(w, r, ask, tidy) })
}

// Question is a request that only reads, with what answers it.
type Question struct {
	path   string
	answer http.HandlerFunc
}

// Answer returns the question at path, which ask answers.
func Answer[T any](path string, ask func(context.Context) (T, error)) Question {
	return Question{path, func(w http.ResponseWriter, r *http.Request) { respond(w, r, ask, func(*T) {}) }}
}

func respond[T any](w http.ResponseWriter, r *http.Request, ask func(context.Context) (T, error), tidy func(*T)) {
	v, err := ask(r.Context())
	if err != nil {
		writeError(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	tidy(&v)
	writeJSON(w, v)
}

// handlePost registers one request that changes something. guard has already checked the
// sender. target describes the request for the audit.
func handlePost[In, Out any](mux *http.ServeMux, path string, f func(context.Context, In) (Out, error), target func(In) string) {
	handle(mux, http.MethodPost, path, func(w http.ResponseWriter, r *http.Request) {
		var in In
		dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxOrder))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&in); err != nil {
			writeFailure(w, http.StatusBadRequest, api.Unsupported("the request is not understood: "+err.Error()))
			return
		}
		setTarget(w, target(in))
		out, err := f(r.Context(), in)
		var denied *deniedError
		switch {
		case errors.As(err, &denied):
			writeError(w, http.StatusForbidden, err.Error())
		case err != nil:
			writeFailure(w, http.StatusConflict, err)
		default:
			writeJSON(w, out)
		}
	})
}

func writeJSON(w http.ResponseWriter, v any) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false) // no browser shows it, and escaping could make it six times as long
	if err := enc.Encode(v); err != nil {
		writeError(w, http.StatusInternalServerError, err.Error())
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(b.Bytes())
}

func writeError(w http.ResponseWriter, code int, why string) {
	writeFailure(w, code, errors.New(why))
}

func writeFailure(w http.ResponseWriter, code int, err error) {
	b, _ := json.Marshal(api.Failure{Error: err.Error(), Code: api.FailureOf(err)})
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	w.Write(append(b, '\n'))
}

// probe answers like a health check for kubelet and load balancers: 200 and "ok", or 503 and
// the reason.
func probe(ask func(context.Context) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		if err := ask(r.Context()); err != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
			w.Write([]byte(err.Error() + "\n"))
			return
		}
		w.Write([]byte("ok\n"))
	}
}

func (s *Server) metrics(w http.ResponseWriter, r *http.Request) {
	var b bytes.Buffer
	for _, err := range api.AppendMetrics(&b, slices.Concat(s.cfg.Source.Metrics(), api.ProcessMetrics())) {
		s.cfg.Log.Error("a metric was left out", "err", err)
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	w.Write(b.Bytes())
}
