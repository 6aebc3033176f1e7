package server

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func requestStacks(h http.Handler, caller process) *httptest.ResponseRecorder {
	ctx := contextWithProcess(context.Background(), caller)
	response := httptest.NewRecorder()
	h.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, api.PathStacks, nil))
	return response
}

func TestStacksAreForLocalRootOnly(t *testing.T) {
	s := &Server{cfg: Config{Source: &fake{}, Group: "root", Others: api.StatusOnly}}
	root := process{UID: 0}
	remoteAdmin := func(*http.Request) api.Who { return api.Who{Role: api.Admin, Remote: true} }
	for _, c := range []struct {
		name    string
		handler http.Handler
		caller  process
		want    int
	}{
		{"root", s.socketHandler(), root, http.StatusOK},
		{"an operator", s.socketHandler(), process{UID: 4711, GID: 0}, http.StatusForbidden},
		{"another user", s.socketHandler(), process{UID: 4711, GID: 4711}, http.StatusForbidden},
		{"an admin on the peer port", s.guard(s.routes(), remoteAdmin), root, http.StatusNotFound},
	} {
		response := requestStacks(c.handler, c.caller)
		hasStacks := strings.Contains(response.Body.String(), "goroutine ")
		if response.Code != c.want || hasStacks != (c.want == http.StatusOK) {
			t.Errorf("%s gets %d, want %d: %.200s", c.name, response.Code, c.want, response.Body)
		}
	}
	if (api.Route{Method: http.MethodGet, Path: api.PathStacks}).ForBrowsers() {
		t.Error("the web UI forwards the stacks")
	}
}

func TestStacksShowABlockedRequest(t *testing.T) {
	blocked := make(chan struct{})
	source := &fake{asked: func(context.Context) {
		close(blocked)
		<-t.Context().Done()
	}}
	handler := (&Server{cfg: Config{Source: source}}).socketHandler()
	ctx := contextWithProcess(t.Context(), process{UID: 0})
	go handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/status", nil))
	<-blocked
	stacks := requestStacks(handler, process{UID: 0}).Body.String()
	if !strings.Contains(stacks, "(*fake).Status") {
		t.Errorf("the stacks lack the blocked request:\n%s", stacks)
	}
}
