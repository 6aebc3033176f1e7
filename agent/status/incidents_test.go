package status

import (
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestOneFailureIsOneIncident(t *testing.T) {
	var all problemList
	all.warn(api.CodeBoardLost, about{Node: "n2"}, "lost", "", "")
	all.warn(api.CodeClock, about{Node: "n1"}, "another matter", "", "")
	for _, name := range []string{"ns.a", "ns.b"} {
		all.warn(api.CodeAppMoved, about{Node: "n2", Name: name}, "moved", "", "")
	}
	all.warn(api.CodeAppDown, about{Name: "ns.b"}, "down", "", "")
	if got := groupIncidents(slices.Clone(all), api.Status{}); !slices.Equal(got, all) {
		t.Errorf("without a summary: %+v", got)
	}
	s := api.Status{Workloads: &api.WorkloadSummary{Affected: []api.WorkloadStatus{
		{Title: "a", Incident: "n2", State: api.WorkloadRunning},
		{Title: "b", Incident: "n2", State: api.WorkloadDown, App: "ns.b", Do: "switch it on"},
		{Title: "c", Incident: "n2", State: api.WorkloadDown, Ways: []string{"switch it on", "not"}},
	}}}
	s.Problems = groupIncidents(all, s)
	incidents := s.Incidents()
	if len(incidents) != 2 || len(s.Problems) != len(all)+2 {
		t.Fatalf("%+v", incidents)
	}
	first := incidents[0]
	if first.Severity != api.Critical || first.What != "2 services that ran on n2 are down" || first.Do != "switch it on; or not" ||
		len(first.Workloads) != 3 || !strings.Contains(first.Related[0].Do, "workloads accept-loss") {
		t.Errorf("%+v", first)
	}
}

func TestCutOffHostHasOneIncident(t *testing.T) {
	var all problemList
	all.critical(api.CodeNoQuorum, about{Node: "n1, n3"}, "no quorum", "", "")
	for _, name := range []string{"ns.a", "ns.b", "c"} {
		all.warn(api.CodePodsSuspended, about{Node: "n2", Name: name}, "suspended", "", "")
	}
	s := api.Status{Node: "n2"}
	s.Problems = groupIncidents(all, s)
	if got := s.Incidents(); len(got) != 1 || len(got[0].Related) != 1 || got[0].Related[0].What != "suspended; similarly b, c" {
		t.Errorf("%+v", got)
	}
}

func TestShutdownIsOneIncident(t *testing.T) {
	var all problemList
	for _, code := range []api.Code{api.CodeNoFailoverSwitchOn, api.CodeBoardLost, api.CodeWritesUnprotected} {
		all.warn(code, about{Node: "n2"}, "", "", "")
	}
	for _, name := range []string{"ns.a", "ns.b"} {
		all = append(all, api.Problem{Code: api.CodeAppWaitsLost, Values: about{Node: "n2", Name: name}, Remedies: "switch-on"})
	}
	s := api.Status{Workloads: &api.WorkloadSummary{Total: 2, Returning: 2}}
	s.Problems = groupIncidents(all, s)
	if got := s.Incidents(); len(got) != 1 || got[0].Code != api.CodeAppWaitsLost {
		t.Errorf("%+v", got)
	}
}

func TestNoWaitingForStuckWork(t *testing.T) {
	all := problemList{{Code: api.CodeAppStuck, Values: about{Node: "n2", Name: "ns.a"}, Do: "unblock it", Remedies: "unblock"}}
	s := api.Status{Workloads: &api.WorkloadSummary{Affected: []api.WorkloadStatus{{Incident: "n2", State: api.WorkloadDown, App: "ns.a"}}}}
	if lead := groupIncidents(all, s)[0]; lead.Do != "unblock it" || lead.Case != "" {
		t.Errorf("%+v", lead)
	}
}

func TestNodeOfRemovedHostIsKept(t *testing.T) {
	all := problemList{{Code: api.CodeNodeNotReady, Values: about{Name: "n2"}, Do: "`kubectl delete node n2`"}}
	down := []api.WorkloadStatus{
		{Incident: "n2", State: api.WorkloadDown, Ways: []string{"repair it", "do this"}},
		{Incident: "n2", State: api.WorkloadDown, Ways: []string{"repair it", "do that"}},
	}
	got := groupIncidents(all, api.Status{Workloads: &api.WorkloadSummary{Total: 2, Affected: down}})
	if got[0].Do != "repair it; or do this. Also: do that" || got[1].Do != "keep the Node until its services are back" {
		t.Errorf("%+v", got)
	}
}

func TestPlannedInterruptionIsAProblem(t *testing.T) {
	down := api.WorkloadStatus{Title: "wiki", State: api.WorkloadDown, Hosts: []string{"n2"}, Why: "it waits for n2, which is cordoned"}
	s := api.Status{Workloads: &api.WorkloadSummary{Total: 1, Interrupted: []api.WorkloadStatus{down}}}
	got := groupIncidents(nil, s)
	if len(got) != 1 || got[0].Code != api.CodeWorkloadsDownWait || got[0].Severity != api.Warning || got[0].Values != (about{Node: "n2", Name: "wiki"}) {
		t.Errorf("%+v", got)
	}
	s.Problems = groupIncidents(problemList{{Code: api.CodeAppWaitsLost, Values: about{Node: "n2", Name: "ns.wiki"}, Remedies: "switch-on"}}, s)
	if got := s.Incidents(); len(got) != 1 || got[0].Code != api.CodeAppWaitsLost {
		t.Errorf("a shutdown has the incidents %+v", got)
	}
}

func TestCordonDoesNotEndByItself(t *testing.T) {
	down := api.WorkloadStatus{Title: "wiki", State: api.WorkloadDown, Hosts: []string{"n2"}}
	down.Explain(api.CauseCordoned, "n2.lan", "it waits for n2, which is cordoned")
	got := groupIncidents(nil, api.Status{Workloads: &api.WorkloadSummary{Total: 1, Interrupted: []api.WorkloadStatus{down}}})
	if len(got) != 1 || got[0].Case != api.CaseCordoned || got[0].Values.Other != "n2.lan" || !strings.HasPrefix(got[0].Do, "`kubectl uncordon n2.lan`") {
		t.Errorf("%+v", got)
	}
	stray := api.WorkloadStatus{Title: "flows", State: api.WorkloadImpaired, Incident: "n2"}
	s := api.Status{Workloads: &api.WorkloadSummary{Total: 2, Affected: []api.WorkloadStatus{stray}, Interrupted: []api.WorkloadStatus{down}}}
	s.Problems = groupIncidents(nil, s)
	if got := s.Incidents(); len(got) != 2 {
		t.Errorf("another service's trouble hides the cordon: %+v", got)
	}
}

func TestIncidentHasTheRemediesOfItsHost(t *testing.T) {
	down := []api.WorkloadStatus{
		{Incident: "n2", State: api.WorkloadDown, Do: "a", Remedies: "declare-lost"},
		{Incident: "n2", State: api.WorkloadDown, Do: "b", Remedies: "switch-on restore"},
	}
	if lead := groupIncidents(nil, api.Status{Workloads: &api.WorkloadSummary{Affected: down}})[0]; lead.Remedies != "switch-on declare-lost" {
		t.Errorf("%+v", lead)
	}
}
