package cli

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestIncidentKeepsAdviceForCopies(t *testing.T) {
	for _, code := range []api.Code{api.CodeAppCopy, api.CodeAppFailover} {
		var p Page
		showIncidents(&p, api.Status{Problems: []api.Problem{
			{Code: api.CodeWorkloadsDown, Incident: "n2", What: "a service is down"},
			{Code: code, Incident: "n2", What: "no copy", Why: "no room", Do: "free some"},
		}})
		if got := p.b.String(); !strings.Contains(got, "also: no copy (no room): free some") {
			t.Errorf("%s:\n%s", code, got)
		}
	}
}
