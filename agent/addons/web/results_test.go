//go:build e2e

package web

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// changing is a household whose status a test changes while the page is open.
type changing struct {
	*shop
	status api.Status
}

// openChanging logs an admin in. reply answers the orders, and runs under the lock of [shop.change].
func openChanging(t *testing.T, answers map[string]any, reply func(api.Order) api.Done) *changing {
	c := &changing{shop: &shop{t: t}, status: answers["status"].(api.Status)}
	answers["login"] = api.Access{Name: "tablet", Role: api.Admin}
	answers["status"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { c.change(func() { answer(w, http.StatusOK, c.status) }) })
	c.orders = takeOrders(answers, func(o api.Order) (done api.Done) {
		c.change(func() { done = reply(o) })
		return done
	})
	c.Browser, c.url, _ = open(t, answers)
	return c
}

func (s *shop) speak(language string) {
	s.Call("Emulation.setUserAgentOverride", map[string]any{"userAgent": "test", "acceptLanguage": language}, nil)
	s.Open(s.url)
}

// seesNoEnglish checks that the agent's sentences within a selector are all folded away.
func (s *shop) seesNoEnglish(selector string) {
	s.t.Helper()
	if shown := s.Eval("[...document.querySelectorAll('" + selector + " [lang=en]')].filter(e => e.checkVisibility()).map(e => e.textContent).join()"); shown != "" {
		s.t.Errorf("%s shows %q", selector, shown)
	}
}

func TestPageFollowsASwitchover(t *testing.T) {
	answers, _ := household()
	plan := api.Plan{From: "pi1", To: "pi2", Possible: true, Checks: []api.Finding{}}
	term := uint64(1)
	c := openChanging(t, answers, func(api.Order) api.Done { return api.Done{Term: term, Plan: new(plan), Text: "it has begun"} })
	for _, end := range []struct{ master, badge, text string }{{"pi1", "Failed", "pi2 did not take over"}, {"pi2", "Done", "pi2 is the master, and"}} {
		c.Press("Switch over")
		c.Press("Make pi2 the master")
		c.ordered("switchover pi2 null")
		c.See("pi1 is handing over to pi2.")
		c.has("dialog .badge", "Under way")
		c.change(func() {
			term++
			c.status.Master = &api.Master{Node: end.master, Term: term, API: api.APIWorks}
		})
		c.See(end.text)
		c.has("dialog .badge", end.badge)
		c.Miss("it has begun")
		c.Press("Close")
	}

	c.Press("Switch over")
	c.See("pi2 can take over from pi1")
	c.change(func() {
		plan.Possible = false
		c.status.Standbys = []api.Standby{}
	})
	c.See("this plan no longer holds")
	c.has("dialog button", "Plan again,Close")
	c.Press("Plan again")
	c.See("That is not possible now.")
}

func TestPageFollowsTheServicesOfALostHost(t *testing.T) {
	answers, named := household()
	for name, remedies := range map[string]api.Remedies{"grafana": "switch-on restore", "home-assistant": "switch-on declare-lost"} {
		w := named[name]
		w.State = api.WorkloadDown
		w.Incident = "pi3"
		w.Explain(api.CauseHostSilent, "pi3", "pi3 does not answer")
		w.Values.Name = api.ServiceApp("default", name)
		w.Do = "switch pi3 on"
		w.Remedies = remedies
	}
	status := answers["status"].(api.Status)
	status.Workloads.Affected = []api.WorkloadStatus{*named["grafana"], *named["home-assistant"]}
	status.Problems = []api.Problem{
		{Code: api.CodeWorkloadsDown, Severity: api.Critical, Incident: "pi3", Values: api.Values{Node: "pi3"}, Remedies: "switch-on declare-lost", Do: "switch pi3 on"},
		{Code: api.CodeBoardSetup, Values: api.Values{Node: "pi2", Name: "swap"}, What: "one finding"},
		{Code: api.CodeBoardSetup, Values: api.Values{Node: "pi2", Name: "cgroup"}, What: "another finding"},
	}
	answers["status"] = status
	record := &answers["apps"].(api.Apps).Namespaces[0]
	record.State = api.AppWaiting
	record.Why = "pi3 does not answer: switch pi3 on"
	record.Remedies = "switch-on declare-lost"
	answers["volumes"] = api.Volumes{Volumes: []api.Volume{}}
	c := openChanging(t, answers, func(api.Order) api.Done { return api.Done{} })

	c.speak("es")
	c.See("Qué hacer: Enciende pi3. O desenchúfala")
	c.See("sudo relevo volume restore default/grafana")
	c.See("pi3 no responde.")
	c.seesNoEnglish(":is(.edge, .services)")
	c.Wait("document.querySelectorAll('li.edge').length == 2 && /one finding.*another finding/.test(document.body.textContent)")
	c.Inspect("outage-es")
	c.Press("Servicios")
	c.unfold("home-assistant")
	c.See("Enciende pi3.")
	c.seesNoEnglish(".services")

	c.speak("en")
	c.Press("The host is off: pi3")
	c.Press("Yes, pi3 is off")
	c.See("Starting on other hosts: \u2068home-assistant")
	for _, badge := range []string{"Partly done", "Done"} {
		c.change(func() { c.status.Workloads.Affected = c.status.Workloads.Affected[:len(c.status.Workloads.Affected)-1] })
		c.Wait("document.querySelector('dialog .badge').textContent == '" + badge + "'")
	}
}

func TestPageOffersTheWayBackToAHostPath(t *testing.T) {
	const patch = `kubectl -n default patch deployment grafana -p '{"spec":{"nodeName":"pi3"}}'`
	answers, named := household()
	w := named["grafana"]
	w.State = api.WorkloadImpaired
	w.Incident, w.DataOn = "pi3", "pi3"
	w.Explain(api.CauseStray, "pi3", "it runs without its data")
	w.Advise(api.Way{Remedy: api.RemedyPinToData, Text: "`" + patch + "` takes it back"}, api.Way{Remedy: api.RemedyAcceptStray, Text: "give it up"})
	status := answers["status"].(api.Status)
	status.Workloads.Affected = []api.WorkloadStatus{*w}
	status.Problems = []api.Problem{{Code: api.CodeWorkloadsDown, Severity: api.Critical, Incident: "pi3", Values: api.Values{Node: "pi3"}, Do: w.Do}}
	answers["status"] = status
	c := openChanging(t, answers, func(api.Order) api.Done { return api.Done{} })
	c.See(patch)
}

func TestPageOffersTheChoiceAfterAFailover(t *testing.T) {
	answers, named := household()
	photos, wiki := api.ServiceApp("photos", "photos"), api.NamespaceApp("wiki")
	status := answers["status"].(api.Status)
	*named["gitea"] = api.WorkloadStatus{Namespace: "default", Name: "photos", Title: "photos", Kind: "Deployment", App: photos, State: api.WorkloadRunning}
	status.Workloads.Titles = []api.RecordTitle{{Name: photos, Title: api.AppTitle(photos)}}
	status.Workloads.Losses = []api.Loss{
		{App: photos, Host: "pi3", Copy: "pi3/aside-1", Copied: time.Now().Add(-time.Hour), Moved: time.Now().Add(-58 * time.Minute)},
		{App: wiki, Host: "pi3"},
	}
	status.Problems = []api.Problem{
		{Code: api.CodeWorkloadsMoved, Incident: "pi3", Values: api.Values{Node: "pi3", Name: "photos, wiki"}},
		{Code: api.CodeAppMoved, Incident: "pi3", Values: api.Values{Node: "pi3", Other: "pi2", Name: photos}},
		{Code: api.CodeAppData, Case: api.CaseAside, Incident: "pi3", Values: api.Values{Node: "pi3", Name: wiki}},
	}
	answers["status"] = status
	answers["apps"] = api.Apps{Namespaces: []api.App{
		{Name: api.NamespaceApp("photos"), State: api.AppRemoved},
		{Name: photos, State: api.AppRunning, Board: "pi2", Warnings: []string{"pi3 has put aside data"}},
	}}
	answers["volumes"] = api.Volumes{Volumes: []api.Volume{{Namespace: "photos", Claim: "albums", App: photos}}}
	c := openChanging(t, answers, func(api.Order) api.Done { return api.Done{App: &api.AppPlan{Steps: []string{"copy"}, Digest: "d"}} })
	c.See("That is possible once pi3 is on")
	c.has(".edge button", "Keep the present data,Go back to the data on pi3,Keep the present data,Keep the present data of all")
	if text := c.Eval("document.querySelector('.edge').textContent"); strings.Contains(text, "aside") || strings.Contains(text, "photos/photos") {
		t.Errorf("the card says %q", text)
	}
	c.Inspect("choice")
	c.Press("Go back to the data on pi3: photos")
	c.See("The service restarts.")
	c.confirm("Go back", `app-restore ns.photos.photos {"copy":"pi3/aside-1"}`)
	c.Press("Keep the present data: wiki")
	c.Press("Keep the present data")
	c.ordered("accept-loss ns.wiki null")
	c.See("Done")
	c.Press("Close")
	c.Press("Keep the present data of all")
	c.has("dialog strong", "\u2068photos\u2069 and \u2068wiki\u2069")
	c.change(func() { c.status.Workloads.Losses[1].Host = "pi2" }) // Another loss, which the dialog has not shown.
	c.See("this plan no longer holds")
	c.Press("Close")
	c.Press("Services")
	c.unfold("photos")
	c.has(lineOf("photos")+".warning .head .badge", "running,choose between two versions of its data")
	c.See("It lacks its last writes on pi3.")
	c.Miss("Data that no service uses")
	c.seesNoEnglish(".services")
	c.Inspect("choice-services")
}

func TestPageShowsThePresentSettings(t *testing.T) {
	pad := installed("Pad", api.AppStopped)
	pad.Newer = "2"
	pad.Settings = &api.AppSpec{AutoFailover: new(true), FailoverWait: "5m", MaxLoss: "10m", Host: "pad", Port: 30081, Cloudy: new(false), Domains: new(true)}
	s := openShop(t, pad)
	s.Press("Applications")
	s.Press("More: Pad")
	for button, want := range map[string]string{"Automatic failover": "true,5m,10m", "Update": "pad,30081,false,true"} {
		s.Press(button + ": Pad")
		s.Wait("[...document.querySelectorAll('dialog input')].map(e => e.type == 'checkbox' ? e.checked : e.value).join() == '" + want + "'")
		s.Press("Cancel")
	}
}

func TestPageSearchFindsOrSaysNone(t *testing.T) {
	answers, _ := household()
	s := openHousehold(t, answers)
	s.Press("Services")
	s.See("vaultwarden")
	for words, found := range map[string]string{"relevo": "relevo on pi1", "vault": "vaultwarden", "coredns": "coredns", "nothing": "No service was found."} {
		s.Eval("(e => (e.value = '" + words + "', e.dispatchEvent(new Event('input'))))(document.querySelector('[type=search]'))")
		s.See(found)
		if words != "nothing" {
			s.Miss("No service was found.")
		}
	}
}
