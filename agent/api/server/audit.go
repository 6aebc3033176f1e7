package server

import (
	"bytes"
	"encoding/json"
	"net/http"

	"relevo.dev/relevo/agent/api"
)

func (s *Server) report(e api.Event) {
	if s.cfg.Event != nil {
		s.cfg.Event(e)
	}
}

// serveAudited passes a request to h and reports its outcome if it changes something.
// handleOrders reports orders itself, because it knows their verb.
func (s *Server) serveAudited(h http.Handler, w http.ResponseWriter, r *http.Request, who api.Who) {
	if r.Method == http.MethodGet || r.Method == http.MethodHead || r.URL.Path == pathDo {
		h.ServeHTTP(w, r)
		return
	}
	e := api.Event{Who: who, Action: changeOf(r), Outcome: api.Carried}
	seen := &responseRecorder{ResponseWriter: w}
	h.ServeHTTP(seen, r)
	var f api.Failure
	if seen.code >= 400 {
		e.Outcome = api.Refused
		if seen.code == http.StatusForbidden {
			e.Outcome = api.Denied
		}
		if json.Unmarshal(seen.body.Bytes(), &f) == nil {
			e.Why = f.Error
		}
	}
	e.Target = seen.target
	s.report(e)
}

// responseRecorder keeps how a request ended, for the audit.
type responseRecorder struct {
	http.ResponseWriter
	code   int
	body   bytes.Buffer // only of a failure
	target string
}

func (o *responseRecorder) WriteHeader(code int) {
	o.code = code
	o.ResponseWriter.WriteHeader(code)
}

func (o *responseRecorder) Write(b []byte) (int, error) {
	if o.code >= 400 && o.body.Len()+len(b) <= maxOrder {
		o.body.Write(b)
	}
	return o.ResponseWriter.Write(b)
}

// setTarget tells the audit what a request is about.
func setTarget(w http.ResponseWriter, target string) {
	if o, ok := w.(*responseRecorder); ok {
		o.target = target
	}
}
