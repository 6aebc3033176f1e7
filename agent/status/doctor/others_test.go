package doctor

import (
	"context"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
)

// removed is the agent of a host that was removed.
type removed struct{ api.Source }

func (removed) Status(context.Context) (api.Status, error) {
	return api.Status{Removed: &api.Removed{}}, nil
}

// TestAgentIsAsked checks that the findings of the agent are passed on as they are.
func TestAgentIsAsked(t *testing.T) {
	f := api.Finding{Check: "membership", Result: api.FindingWrong, What: "this host was removed", Do: "join again"}
	socket := apitest.Serve(t, server.Config{Source: removed{}, Doctor: func(context.Context) (api.Doctor, error) { return api.Doctor{Findings: []api.Finding{f}}, nil }})
	if found, st := askOthers(t.Context(), api.NewClient(socket)); len(found) != 1 || found[0] != f || st.Removed == nil {
		t.Errorf("the doctor: %+v", found)
	}
}
