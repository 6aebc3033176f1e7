package doctor

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/config"
)

// removed is the agent of a host that was removed. It tells its status only after ready is closed.
type removed struct {
	api.Source
	ready <-chan struct{}
}

func (r removed) Status(ctx context.Context) (api.Status, error) {
	await(ctx, r.ready)
	return api.Status{Removed: &api.Removed{}}, ctx.Err()
}

func await(ctx context.Context, closed <-chan struct{}) bool {
	select {
	case <-closed:
		return true
	case <-ctx.Done():
		return false
	}
}

var (
	early = api.Finding{Check: "lease", Result: api.FindingOK, What: "lease_ttl is 6s"}
	late  = api.Finding{Check: "membership", Result: api.FindingWrong, What: "this host was removed", Do: "join again"}
)

// examine runs all checks with an agent, and calls each for every finding.
func examine(t *testing.T, agent server.Config, each func(api.Finding)) (all []api.Finding) {
	cfg := &config.Config{DataDir: t.TempDir(), Interface: "missing0"}
	for f := range Findings(t.Context(), cfg, api.NewClient(apitest.Serve(t, agent))) {
		each(f)
		all = append(all, f)
	}
	return all
}

// TestAgentIsAsked checks that the findings of the agent are passed on as they are. Neither a local check nor the agent's
// first finding waits for its status, or for its other findings.
func TestAgentIsAsked(t *testing.T) {
	cardSeen, earlySeen := make(chan struct{}), make(chan struct{})
	all := examine(t, server.Config{Source: removed{ready: earlySeen}, Doctor: func(ctx context.Context, report func(...api.Finding)) {
		if await(ctx, cardSeen) {
			report(early)
		}
		if await(ctx, earlySeen) {
			report(late)
		}
	}}, func(f api.Finding) {
		switch f.Check {
		case "card":
			close(cardSeen)
		case early.Check:
			close(earlySeen)
		}
	})
	if !slices.Contains(all, early) || !slices.Contains(all, late) || slices.ContainsFunc(all, func(f api.Finding) bool { return f.Check == "agent" }) {
		t.Errorf("the findings are %+v", all)
	}
}

// TestAgentBreaksOff checks that a part of the agent's findings does not pass for all of them.
func TestAgentBreaksOff(t *testing.T) {
	earlySeen := make(chan struct{})
	all := examine(t, server.Config{Source: removed{ready: earlySeen}, Doctor: func(ctx context.Context, report func(...api.Finding)) {
		report(early)
		await(ctx, earlySeen)
		panic(http.ErrAbortHandler)
	}}, func(f api.Finding) {
		if f == early {
			close(earlySeen)
		}
	})
	if !slices.ContainsFunc(all, func(f api.Finding) bool { return f.Check == "ports" && f.Result == api.FindingUnknown }) {
		t.Errorf("the findings are %+v", all)
	}
}

// TestAgentAnswersInOnePiece checks the route as a script asks it.
func TestAgentAnswersInOnePiece(t *testing.T) {
	socket := apitest.Serve(t, server.Config{Source: removed{}, Doctor: func(_ context.Context, report func(...api.Finding)) {
		report(early)
		report(late)
	}})
	resp, err := api.NewClient(socket).Send(t.Context(), http.MethodGet, "doctor", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	var d api.Doctor
	if err != nil || json.Unmarshal(body, &d) != nil || !slices.Equal(d.Findings, []api.Finding{early, late}) {
		t.Errorf("the answer is %s, %v", body, err)
	}
}
