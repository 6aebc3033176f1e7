package update

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
)

func TestDeniedUncordonFailsOnlyForTheGuard(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer server.Close()
	cfg := &config.Config{Candidate: new(config.Candidate)}
	cfg.Candidate.ControlPlane.API.URL = server.URL
	p := &Planner{cluster: cluster.New(cfg, "", nil, slog.New(slog.DiscardHandler))}
	p.cluster.SetPhase(lease.Master, 1)
	uncordon := func(query url.Values) error {
		return p.serveNode(t.Context(), io.Discard, jobs.Request{From: "n2", Query: query, Body: strings.NewReader(`{"name": "n2", "uncordon": true}`)})
	}
	if err := uncordon(nil); err != nil {
		t.Errorf("a step gets %v", err)
	}
	if err := uncordon(url.Values{paramRetried: {"true"}}); !kube.IsForbidden(err) {
		t.Errorf("the guard gets %v", err)
	}
}
