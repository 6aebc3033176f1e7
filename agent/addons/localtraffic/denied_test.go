package localtraffic

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
)

func TestDeniedCheckIsRepeated(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer server.Close()
	client, err := kube.New(kube.Config{URL: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	checker := &Checker{cluster: &cluster.Directory{Log: slog.New(slog.DiscardHandler)}}
	if !checker.check(t.Context(), client) {
		t.Error("it gives up")
	}
}
