//go:build e2e

package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/test/browser"
)

// recording has what an agent on a test host answered after the power of n1 was cut. That was the master, and had twelve
// services, nine of them with automatic failover.
type recording struct {
	Status    api.Status
	Workloads api.Workloads
	Members   api.Members
	History   api.History
}

// recorded reads a recording, and moves it to the present.
func recorded(t *testing.T, name string) (r recording) {
	content, err := os.ReadFile("testdata/" + name + ".json")
	if err == nil {
		err = json.Unmarshal(content, &r)
	}
	if err != nil {
		t.Fatal(err)
	}
	r.Status.Fates = []api.Fate{{Node: "n1", State: api.FateLost, FailedAt: r.History.Changes[0].FailedAt}} // The recordings have none.
	sanitize.Shift(&r, time.Since(r.History.Changes[0].At)-2*time.Minute)
	return r
}

// grow adds services that have fared like gitea, and have no recent copy.
func (r *recording) grow(total int) {
	model := r.Workloads.Workloads[slices.IndexFunc(r.Workloads.Workloads, func(w api.WorkloadStatus) bool { return w.Name == "gitea" })]
	moved := r.Status.Problems[slices.IndexFunc(r.Status.Problems, func(p api.Problem) bool { return p.Code == api.CodeAppMoved })]
	for i := len(r.Workloads.Workloads); i < total; i++ {
		w := model
		w.Name = fmt.Sprint("site", i)
		w.Title = w.Name
		w.App = api.NamespaceApp(w.Name)
		moved.Values.Name = w.App
		r.Workloads.Workloads = append(r.Workloads.Workloads, w)
		r.Status.Workloads.Affected = append(r.Status.Workloads.Affected, w)
		r.Status.Workloads.Total++
		r.Status.Workloads.Running++
		r.Status.Problems = append(r.Status.Problems, moved, api.Problem{Severity: api.Warning, Code: api.CodeAppCopy, Values: api.Values{Name: w.App}})
	}
}

func (r recording) open(t *testing.T) *shop {
	s := &shop{t: t}
	s.Browser, s.url, _ = logIn(t, map[string]any{
		"login": api.Access{Name: "tablet", Role: api.Admin}, "apps": api.Apps{}, "services": api.Services{Services: []api.Service{}},
		"status": r.Status, "workloads": r.Workloads, "members": r.Members, "history": r.History,
	})
	s.Wait("document.querySelector('.services')")
	return s
}

// onFirstScreen checks that a phone shows some texts without scrolling, below the bars of its browser.
func (s *shop) onFirstScreen(texts ...string) {
	s.t.Helper()
	s.Screen(browser.Phone, "light")
	for _, text := range texts {
		s.See(text)
		if s.Eval(fmt.Sprintf(`[...document.querySelectorAll('h1, p')].find(e => e.textContent.includes(%q)).getBoundingClientRect().bottom + scrollY <= 600`, text)) != "true" {
			s.t.Errorf("%q is not on the first screen", text)
		}
	}
}

func TestPageAfterAFailover(t *testing.T) {
	s := recorded(t, "all-back").open(t)
	s.has("main .critical:not(.outcome, .dots li, .verdict)", "") // The verdict is red, since another failover would not work.
	s.Inspect("failover")
	for _, c := range []struct {
		language string
		texts    []string
	}{
		{"en", []string{"All services run.", "n1 failed ", "Running again:", "and 8 more", "Check its power"}},
		{"es", []string{"Todos los servicios funcionan.", "n1 falló ", "De nuevo en marcha:", "y 8 más", "Qué hacer:"}},
		{"ca", []string{"Tots els serveis funcionen.", "n1 va fallar ", "De nou en marxa:", "i 8 més", "Què cal fer:"}},
	} {
		s.Call("Emulation.setUserAgentOverride", map[string]any{"userAgent": "test", "acceptLanguage": c.language}, nil)
		s.Open(s.url)
		s.onFirstScreen(c.texts...)
		if c.language != "en" {
			s.Inspect("failover-" + c.language)
		}
	}
}

func TestPageWithOneServiceDown(t *testing.T) {
	s := recorded(t, "one-down").open(t)
	s.onFirstScreen("zigbee2mqtt\u2069 does not run", "n1 failed ", "Running again:", "switch n1 on")
	s.has(".outlook .outcome", "✕Would stay down11")
	s.has(".outlook .quiet [lang]", "without its host the voters have no majority")
	s.Inspect("failover-one-down")
	s.Press("Services")
	s.See("Not working 1")
	s.has(".services > :not(.ok) .head button strong", "zigbee2mqtt")
	s.Inspect("failover-services")
}

func TestPageOfAHundredServices(t *testing.T) {
	r := recorded(t, "one-down")
	r.grow(100)
	s := r.open(t)
	s.onFirstScreen("zigbee2mqtt\u2069 does not run", "and 96 more", "switch n1 on")
	s.Wait("document.querySelectorAll('li.edge').length == 2 && document.querySelectorAll('.effects li').length < 5")
	s.See("and 84 more")
	s.Inspect("hundred-overview")
	s.Press("All services (100)")
	s.See("site99")
	s.Inspect("hundred")
	s.Wait("document.querySelector('.services').offsetHeight < 100 * 55")
	s.Press("Not working")
	s.has(".head button strong", "zigbee2mqtt")
	s.Press("At risk")
	s.Type("Search", "site7 n3")
	s.has(".tabs:first-child small", "10,0,10")
	s.Type("Search", " nothing")
	s.See("No service was found.")
}

// TestPageKeepsItsLastAnswer has each way in which a slow API shows.
func TestPageKeepsItsLastAnswer(t *testing.T) {
	answers, _ := household()
	answers["volumes"] = api.Volumes{Volumes: []api.Volume{{Namespace: "photos", Claim: "albums", Host: "pi3"}}}
	var trouble atomic.Value
	trouble.Store("")
	for _, question := range []string{"workloads", "apps", "volumes"} {
		usual := answers[question]
		answers[question] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch trouble.Load() {
			case "error":
				fail(w, http.StatusBadGateway, "the API has failed")
			case "unknown":
				answer(w, http.StatusOK, api.Workloads{Unknown: "the API is slow"})
			case "silence":
				<-r.Context().Done()
			case "old view":
				encoded, _ := json.Marshal(usual)
				fmt.Fprintf(w, `{"as_of": %q, %s`, time.Now().Add(-7*time.Minute-10*time.Second).Format(time.RFC3339), encoded[1:])
			default:
				answer(w, http.StatusOK, usual)
			}
		})
	}
	s := openHousehold(t, answers)
	s.Eval("import('/cluster.js').then(m => { window.cluster = m })")
	s.Press("Services")
	s.unfold("gitea", "photos")
	const warning = "A part of this view is as it was "
	for _, kind := range []string{"error", "unknown", "silence", "old view"} {
		s.Miss(warning)
		s.has(".services > [id^=service]:not(.ok)", "")
		trouble.Store(kind)
		s.Eval("cluster.hurry()")
		s.Wait("cluster.oldSince('workloads') && cluster.oldSince('apps')")
		s.See(warning)
		s.Wait("document.querySelectorAll('main .note').length == 1 && !document.querySelector('.services > .ok')")
		s.has(lineOf("gitea")+" :is(a, button)", "gitea,Open,Move,Copy now,Automatic failover,Restore,Stop protecting")
		if kind != "old view" {
			trouble.Store("")
		}
	}
	seeAge(t, s.Browser, warning, "7 minutes ago", ".")
	s.Inspect("old-view")
	trouble.Store("error")
	s.Eval("cluster.hurry()")
	s.Wait("cluster.failure('volumes')")
	s.See("albums")
	s.has("[id='record-ns.photos'] button", "photos,Protect")
	s.Wait("document.querySelectorAll('main > :first-child .note').length == 1")
}

func TestPageHasItsButtonsWithoutTheRecords(t *testing.T) {
	answers, _ := household()
	answers["apps"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fail(w, http.StatusBadGateway, "the API has failed") })
	s := openHousehold(t, answers)
	s.Press("Services")
	s.See("the API has failed")
	s.unfold("gitea")
	s.Press("Move: gitea")
	s.confirm("Move", "app-move ns.default.gitea {}")
}

func TestPageKeepsItsServicesWithoutAMaster(t *testing.T) {
	answers, _ := household()
	var gone atomic.Bool
	usual := answers["status"].(api.Status)
	answers["status"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		status := usual
		if gone.Load() {
			status.Master = nil
			status.Workloads = nil
		}
		answer(w, http.StatusOK, status)
	})
	s := openHousehold(t, answers)
	s.See("vaultwarden")
	gone.Store(true)
	s.See("Kubernetes has no working master.")
	s.Wait("document.querySelector('.services > .off') && !document.querySelector('.services > .ok')")
}
