//go:build e2e

package web

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/test/browser"
)

// TestPageTellsWhatHappened has the answers after failovers, from agents of several releases.
func TestPageTellsWhatHappened(t *testing.T) {
	answers, now := crowd(5, 7), time.Now()
	answers["history"] = api.History{Changes: []api.Change{
		{Term: 5, Holder: "pi1", Previous: "pi2", Automatic: true, At: now, FailedAt: now.Add(-8 * time.Second), ServedAt: now.Add(4 * time.Second), Lossless: true},
		{Term: 4, Holder: "pi2", Previous: "pi5", Automatic: true, At: now.Add(-time.Hour), Released: true, ServedAt: now.Add(-time.Hour)},
		{Term: 3, Holder: "pi5", Previous: "pi4", Automatic: true, At: now.Add(-2 * time.Hour)},
		{Term: 2, Holder: "pi4", Previous: "pi3", Automatic: true, At: now.Add(-48 * time.Hour)},
	}, Losses: []api.HostLoss{{Node: "pi2", At: now, Replaced: 2, BackAt: now.Add(3 * time.Second)}}}
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{}
	answers["status"] = status
	b, _, _ := open(t, answers)
	b.Wait(`/pi2 failed .*at \d+:\d\d.*\. pi1 took over after 12\ss\. Nothing was lost/.test(document.body.innerText)`)
	b.See("pi2 took over. The last changes in Kubernetes may be missing: sudo relevo diff-lost on pi5 tells.")
	b.See("pi5 was chosen to take over.\n")
	b.Miss("pi3 was found")
	b.See("Fridge\u2069 does not answer.")
	b.Press("All events")
	b.See("The host pi2 stopped answering.")
	b.See("The services of those that were replaced were back 3")
	b.Miss("pause")
	b.See("pi3 was found to have failed on ")
}

// TestPageAfterForcedFailover: the overview tells of the loss, and not that an earlier failover lost nothing.
func TestPageAfterForcedFailover(t *testing.T) {
	answers, now := crowd(5, 7), time.Now()
	answers["history"] = api.History{Changes: []api.Change{
		{Term: 3, Holder: "pi1", Previous: "pi2", By: "ann@pi1", At: now, ServedAt: now},
		{Term: 2, Holder: "pi2", Previous: "pi1", Automatic: true, At: now, ServedAt: now, Lossless: true},
	}}
	answers["login"].(map[string]any)["role"] = api.Admin
	answers["apps"] = api.Apps{Apps: []api.App{{Name: "gitea", Board: "pi9"}}}
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{
		{Code: api.CodeNoFailoverUnready, Case: api.CaseBehind, Values: api.Values{Node: "pi3", Other: "pi3"}},
		{What: "pi9 is lost", Do: "`sudo relevo remove pi9`"},
	}
	answers["status"] = status
	b, _, _ := open(t, answers)
	b.See("pi2 took over.")
	b.Miss("Nothing was lost")
	b.See("sudo relevo diff-lost on pi2")
	b.See("Bring the last master back")
	b.Press("Remove")
	b.See("pi9 has the data of gitea")
}

// TestPageTranslatesProblems: a code that the page knows is told in the language of the browser, and any other
// problem in the agent's sentences.
func TestPageTranslatesProblems(t *testing.T) {
	answers := crowd(5, 7)
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{
		{Code: api.CodeBoardLost, Values: api.Values{Node: "pi5"}, What: "the member pi5 is lost", Why: "the other hosts get no response from it"},
		{Code: api.CodeVotersAway, Values: api.Values{Node: "pi4, pi5"}},
		{Code: api.CodeCondition, Values: api.Values{Node: "pi4", Name: "Hot"}},
		{Code: api.CodeNeighbourName, Values: api.Values{Name: markup}},
		{Code: api.CodeDomainSilent, Values: api.Values{Name: "x`reboot`"}},
		{Code: api.CodeAPIDown, Case: api.CaseStopped, Values: api.Values{Node: "pi1", Name: "k3s.service"}},
		{Code: api.CodeAPIDown, Case: api.CaseGone, Values: api.Values{Node: "pi2"}},
		{Code: api.CodeAPIDown, Case: "newer", Values: api.Values{Node: "pi3"}},
		{What: "without a code", Do: "wait"},
		{Code: "no-failover.newer", What: "a newer agent", Do: "wait"},
		{Code: api.CodeBoardLost, What: "no values", Do: "wait"},
	}
	answers["status"] = status
	b, url, _ := open(t, answers)
	for language, texts := range map[string][]string{
		"es": {"pi5 está apagada o no tiene red.", "de pi4 y pi5.", "Dale aire", "Se ha detenido.", "del maestro pi2", "no funciona en pi3"},
		"ca": {"pi5 està apagada o no té xarxa.", "de pi4 i pi5.", "Dona-li aire", "S’ha aturat.", "del mestre pi2", "no funciona a pi3"},
	} {
		b.Call("Emulation.setUserAgentOverride", map[string]any{"userAgent": "test", "acceptLanguage": language}, nil)
		b.Open(url)
		for _, text := range append(texts, markup, "without a code", "a newer agent", "no values") {
			b.See(text)
		}
		b.Miss("gossip")
		b.Miss("relevo remove") // not the first thing to do
		b.Wait("![...document.querySelectorAll('code')].some(e => e.textContent == 'reboot')")
		b.Press("Detal")
		b.See("the other hosts get no response from it")
	}
}

func TestPageWithoutKubernetes(t *testing.T) {
	var only atomic.Bool
	answers := crowd(3, 7)
	usual := answers["status"]
	answers["services"], answers["history"] = api.Services{Services: []api.Service{}}, api.History{Changes: []api.Change{}}
	answers["status"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !only.Load() {
			answer(w, http.StatusOK, usual)
			return
		}
		answer(w, http.StatusOK, api.Status{Cluster: "home", Node: "pi1", ServicesOnly: true, Quorum: api.Quorum{Voters: 3, Online: 3, HaveQuorum: true}, Problems: []api.Problem{}})
	})
	b, url, _ := open(t, answers)
	only.Store(true)
	b.Open(url)
	b.See("All is well.")
	b.Miss("master")
	b.Miss("Switch over")
}

// TestPageOutlivesItsStorage empties the storage, as Safari does after seven days without a touch.
func TestPageOutlivesItsStorage(t *testing.T) {
	b, url, _ := open(t, crowd(3, 7))
	reload := func() {
		b.Eval("localStorage.clear(); window.old = true; location.reload()")
		b.Wait("!window.old")
	}
	b.Press("Hosts")
	b.See("Temperature")
	reload()
	b.See("Temperature")
	b.Open(url) // as another tab would
	b.Press("Log out")
	b.Press("Log out")
	b.See("sudo relevo web login")
	reload()
	b.See("sudo relevo web login")
}

// TestPageFitsTheScreen: an address stays in one line, nothing of the table is cut off, and a new chart fills its width.
func TestPageFitsTheScreen(t *testing.T) {
	answers := crowd(3, 7)
	answers["status"].(api.Status).Master.APIURL = "https://192.168.100.100:6443"
	answers["health/day"].(api.Days).Nodes["pi1"] = health.Day{Load: []health.Value{health.Of(1)}}
	b, _, _ := open(t, answers)
	atAllWidths := func(script string) {
		t.Helper()
		for _, width := range []int{browser.Phone, 768, 1024, browser.Tablet} {
			b.Screen(width, "light")
			b.Wait(script)
		}
	}
	atAllWidths("(r => (r.selectNodeContents(document.querySelector('.fit code')), r.getClientRects().length == 1))(new Range)")
	b.Press("Services")
	b.Press("List")
	atAllWidths("(e => e.scrollWidth <= e.clientWidth)(document.querySelector('.table'))")
	b.Press("Hosts")
	b.Press("pi1")
	atAllWidths("(e => e.scrollWidth <= e.clientWidth)(document.querySelector('.table'))")
	b.Wait("(e => e.firstChild.getBoundingClientRect().width >= e.clientWidth - 1)(document.querySelector('#board-pi1 .chart'))")
}

// TestPageInAnotherSubnet: a master that serves at an unreachable address does not "work".
func TestPageInAnotherSubnet(t *testing.T) {
	answers := crowd(5, 7)
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{{Severity: api.Critical, Code: api.CodeVIPOutside, Values: api.Values{Name: "10.1.0.0/24"}}}
	answers["status"] = status
	b, _, _ := logIn(t, answers)
	b.See("Kubernetes is unreachable.")
	b.See("sudo relevo vip set ADDRESS")
	b.Miss("It works")
}
