//go:build e2e

package web

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestPageOfAnIncident(t *testing.T) {
	before := time.Now().Add(-4 * time.Minute)
	list := []api.WorkloadStatus{
		{Title: "zigbee2mqtt", State: api.WorkloadDown, Since: before, Why: "pi3 does not answer", Incident: "pi3", Hosts: []string{"pi3"},
			Forecast: api.Forecast{Outcome: api.OutcomeStaysDown, Why: "needs /dev/ttyUSB0"}},
		{Title: "hass", State: api.WorkloadDown, Since: before, Why: markup, Incident: "pi3", Hosts: []string{"pi3"},
			Forecast: api.Forecast{Outcome: api.OutcomeWaits, To: "pi1", Copied: before}},
		{Title: "vaultwarden", State: api.WorkloadRunning, Moved: before, Incident: "pi3", Hosts: []string{"pi2"},
			Forecast: api.Forecast{Outcome: api.OutcomeMoves, To: "pi1", Copied: before, Risks: []string{markup}}},
		{Title: "whoami", State: "of a newer agent", Forecast: api.Forecast{Outcome: "likewise"}},
	}
	answers := crowd(3, 7)
	answers["workloads"] = api.Workloads{Workloads: list}
	status := answers["status"].(api.Status)
	status.Workloads = &api.WorkloadSummary{Total: 4, Running: 2, Affected: list[:3]}
	status.Problems = []api.Problem{
		{Code: api.CodeWorkloadsDown, Severity: api.Critical, Incident: "pi3", Values: api.Values{Node: "pi3", Name: "zigbee2mqtt, hass"}, Do: "switch pi3 on"},
		{Code: api.CodeWorkloadsMoved, Incident: "pi3", Values: api.Values{Node: "pi3", Name: "vaultwarden"}},
		{Code: api.CodeBoardLost, Incident: "pi3", Values: api.Values{Node: "pi3"}},
		{Code: api.CodeAppWaitsRestore, Incident: "pi3", Values: api.Values{Node: "pi3", Name: "ns.hass"}},
	}
	answers["status"] = status
	answers["history"] = api.History{Changes: []api.Change{}, Moves: []api.Move{{Name: "ns.vaultwarden", At: before, From: "pi3", To: "pi2", Kind: api.MoveFailover}}}
	takeOrders(answers, func(o api.Order) api.Done { return api.Done{Text: "got " + string(o.Verb)} })
	b, _, _ := open(t, answers)
	b.See("Only 2 of 4 services run.")
	b.See("Running again: \u2068vaultwarden")
	b.See(markup)
	b.Wait("document.querySelectorAll('li.edge').length == 1")
	b.Inspect("incident")
	b.Eval("document.querySelectorAll('details').forEach(e => e.open = true)")
	b.See("sudo relevo volume restore hass")
	b.Miss("ns.hass")
	b.Press("Keep the present data of all")
	b.See("Nothing is deleted")
	b.Press("Keep the present data of all")
	b.See("got accept-loss")
	b.Press("Close")
	b.Press("Events")
	b.See("failed over from pi3 to pi2")
}

func TestPageOfRemedies(t *testing.T) {
	waits := func(host string, code api.Code, remedies api.Remedies) api.Problem {
		return api.Problem{Code: code, Values: api.Values{Node: host, Other: "pi1", Name: "ns.hass"}, Remedies: remedies, Do: "ask " + host}
	}
	answers := crowd(3, 7)
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{
		waits("pi2", api.CodeAppWaitsRestore, ""),
		waits("pi3", api.CodeAppWaitsLost, "start-agent"),
		waits("pi4", api.CodeAppWaitsLost, "switch-on equip-copy-host"),
		waits("pi5", api.CodeAppWaitsLost, "switch-on of-a-newer-master"),
	}
	answers["status"] = status
	b, _, _ := open(t, answers)
	b.See("Switch pi2 on. Or sudo relevo volume restore hass")
	b.See("Start the agent on pi3")
	b.See("Switch pi4 on. Or give pi1")
	b.See("ask pi5")
	b.Miss("relevo lost")
}

func TestPageOfUnknownServices(t *testing.T) {
	answers := crowd(3, 7)
	answers["services"] = api.Services{Services: []api.Service{}}
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{}
	status.Workloads = &api.WorkloadSummary{Unknown: "the API is slow"}
	answers["status"] = status
	b, _, _ := open(t, answers)
	b.See("its services are not known")
}
