package cli

import (
	"fmt"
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
	unknown := okStatus()
	unknown.Workloads = &api.WorkloadSummary{Unknown: "the API is slow"}
	socket := serve(t, &fake{status: unknown})
	if code, out, _ := relevo(t, nil, "--socket", socket, "status"); code != ExitDegraded {
		t.Errorf("exit code %d: %s", code, out)
	}
	if code, out, _ := relevo(t, nil, "--socket", socket, "status", "--check"); code != checkUnknown || !strings.HasPrefix(out, "UNKNOWN - ") {
		t.Errorf("exit code %d: %s", code, out)
	}
}

func TestServicesWithoutMaster(t *testing.T) {
	var p Printer
	ShowStatus(&p, api.Status{Cluster: "home", Term: 3, Role: api.RoleStandby})
	if !strings.Contains(strings.Join(strings.Fields(p.String()), " "), "Services not known") {
		t.Error(p.String())
	}
}

func TestStatusOfAHundredServicesIsShort(t *testing.T) {
	s := api.Status{Workloads: &api.WorkloadSummary{}, Problems: []api.Problem{{Code: api.CodeWorkloadsMoved, Incident: "n2", What: "writes are missing"}}}
	for i := range 100 {
		name := fmt.Sprint("service", i)
		s.Workloads.Affected = append(s.Workloads.Affected, api.WorkloadStatus{Title: name, State: api.WorkloadRunning, Incident: "n2"})
		s.Problems = append(s.Problems,
			api.Problem{Code: api.CodeAppMoved, Incident: "n2", Values: api.Values{Node: "n2", Name: name}, What: name + " has moved"},
			api.Problem{Code: api.CodeAppCopy, Values: api.Values{Name: name}, What: name + " has no copy", Why: "no room", Do: "copy " + name})
	}
	var p Printer
	showIncidents(&p, s)
	got := p.buf.String()
	if strings.Count(got, "\n") > 24 || !strings.Contains(got, "- and 88 more") || !strings.Contains(got, "likewise 99 other services") {
		t.Error(got)
	}
}
