package doctor

import (
	"context"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/config"
)

// removed is the agent of a host that was removed.
type removed struct{ api.Source }

func (removed) Status(context.Context) (api.Status, error) {
	return api.Status{Removed: &api.Removed{}}, nil
}

// TestAgentIsAsked checks that the findings of the agent are passed on as they are, and that a local check does not wait
// for them.
func TestAgentIsAsked(t *testing.T) {
	want := api.Finding{Check: "membership", Result: api.FindingWrong, What: "this host was removed", Do: "join again"}
	cardChecked := make(chan struct{})
	socket := apitest.Serve(t, server.Config{Source: removed{}, Doctor: func(ctx context.Context) (api.Doctor, error) {
		select {
		case <-cardChecked:
			return api.Doctor{Findings: []api.Finding{want}}, nil
		case <-ctx.Done():
			return api.Doctor{}, ctx.Err()
		}
	}})
	var got []api.Finding
	for f := range Findings(t.Context(), &config.Config{DataDir: t.TempDir(), Interface: "missing0"}, api.NewClient(socket)) {
		if f == want {
			return
		}
		if f.Check == "card" {
			close(cardChecked)
		}
		got = append(got, f)
	}
	t.Errorf("the agent's finding is not among %+v", got)
}
