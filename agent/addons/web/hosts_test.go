//go:build e2e

package web

import (
	"net/http"
	"sync/atomic"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
)

func TestPageOfHosts(t *testing.T) {
	answers := crowd(3, 7)
	answers["members"].(api.Members).Members[2].Address = "[fd00:1234:5678:9abc:def0:1234:5678:9abc]:7945"
	answers["health/day"].(api.Days).Nodes["pi1"] = health.Day{Early: &health.Series{CPU: []health.Value{health.Of(20), health.Of(60), health.Of(35)}}}
	b, url, _ := open(t, answers)
	for _, language := range []string{"es", "ca", "en"} {
		b.Call("Emulation.setUserAgentOverride", map[string]any{"userAgent": "test", "acceptLanguage": language}, nil)
		b.Open(url + "/#boards")
		b.Press("pi2")
		b.See("−24 h\n−12 h")
		for _, width := range []int{768, 980, 1100} {
			b.Screen(width, "light")
			b.Wait("(e => e.scrollWidth <= e.clientWidth)(document.querySelector('.table'))")
		}
		b.Inspect("hosts-" + language)
	}
	b.Wait(`document.getElementById('board-pi2').innerText.replace(/\s+/g, ' ').includes('192.168.100.102 0.4.0 12 % 25 % 40 % 34.5 kB/s 61 °C 3 days 2')`)
	b.Wait(`[...document.querySelectorAll('#board-pi1 .bar path')].map(p => p.getBBox().width) == '12,25,40'`)
	b.See("wiki/wiki-0")
	b.See("2 MB/s\n1 MB/s\n0 kB/s")
	b.Press("pi2")
	b.Miss("−24 h")
	b.Press("pi1")
	b.See("−1.5 min")
	b.Inspect("hosts-early")
}

// TestPageOfTwoHosts: manual failover is accepted, the cluster has no k3s, and then the standby dies.
func TestPageOfTwoHosts(t *testing.T) {
	answers := crowd(2, 7)
	answers["login"].(map[string]any)["role"] = api.Admin
	answers["services"], answers["history"] = api.Services{Services: []api.Service{}}, api.History{Changes: []api.Change{}}
	answers["members"].(api.Members).Members[1].Status = "failed"
	status := answers["status"].(api.Status)
	var served atomic.Value
	served.Store(status)
	answers["status"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { answer(w, http.StatusOK, served.Load()) })
	b, url, _ := open(t, answers)
	b.See("Deploy k3s")

	status.NoDeploy, status.Failover, status.Problems = true, api.Failover{Manual: true, To: "pi2"}, []api.Problem{}
	served.Store(status)
	b.Open(url)
	b.See("All is well.")
	b.See("pi2 is ready for a manual failover")
	b.Miss("Deploy k3s")

	status.Failover, status.Standbys = api.Failover{}, []api.Standby{}
	status.Problems = []api.Problem{
		{Code: api.CodeNoFailoverSwitchOn, Values: api.Values{Node: "pi2"}, Severity: api.Critical},
		{Code: api.CodeWritesUnprotected},
		{Code: api.CodeBoardLost, Values: api.Values{Node: "pi2"}},
		{Code: api.CodeClock, Values: api.Values{Node: "pi1"}},
		{Code: api.CodeAppWaitsLost, Values: api.Values{Node: "pi2", Other: "pi1", Name: "gitea"}},
	}
	served.Store(status)
	b.Open(url)
	b.See("It works, but is at risk.")
	b.Wait("document.querySelectorAll('li.edge').length == 2") // the clock of pi1 is another matter
	b.Wait("/^pi2 is off.*No host could take over.*would normally wait.*gitea waits.*The host is off/s.test(document.querySelector('li.edge.critical').innerText)")
	b.Inspect("dead-host")
}
