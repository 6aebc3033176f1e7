package cli

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestIncidentKeepsAdviceForCopies(t *testing.T) {
	for _, code := range []api.Code{api.CodeAppCopy, api.CodeAppFailover} {
		var p Printer
		showIncidents(&p, api.Status{Problems: []api.Problem{
			{Code: api.CodeWorkloadsDown, Incident: "n2", What: "a service is down"},
			{Code: code, Incident: "n2", What: "no copy", Why: "no room", Do: "free some"},
		}})
		if got := p.buf.String(); !strings.Contains(got, "also: no copy (no room): free some") {
			t.Errorf("%s:\n%s", code, got)
		}
	}
}

func TestUnknownServicesAreNotOK(t *testing.T) {
	var p Printer
	ShowStatus(&p, api.Status{Cluster: "home", Workloads: &api.WorkloadSummary{Unknown: "the API is slow"}})
	if line, _, _ := strings.Cut(p.String(), "\n"); !strings.HasPrefix(line, "home: UNKNOWN") || !strings.HasSuffix(line, "services not known") {
		t.Error(line)
	}
}
