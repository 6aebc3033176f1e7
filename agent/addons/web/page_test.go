//go:build e2e

package web

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/test/browser"
)

const markup = `<img src=//other.invalid/x onerror=alert(1)>"'</bdi>`

// crowd returns the answers of a cluster that test hosts cannot be: large, a day old, with sensors and with hostile
// names. test/e2e has the page on real agents.
func crowd(boards, services int) map[string]any {
	var members api.Members
	var nodes api.Health
	now, lag := time.Now(), 0.1
	days := api.Days{Step: health.DayStep.Seconds(), EarlyStep: health.EarlyStep.Seconds(), Nodes: map[string]health.Day{}}
	for i := range boards {
		name, role := fmt.Sprint("pi", i+1), []api.Role{api.RoleMaster, api.RoleStandby, api.RoleVoter, api.RoleMember}[min(i, 3)]
		members.Members = append(members.Members, api.Member{Node: name, Status: "alive", Role: role, Voter: i < 3,
			Candidate: i < 2, Address: fmt.Sprintf("192.168.100.%d:7945", 101+i), Version: "0.4.0"})
		var d health.Day
		for p := range health.DayPoints {
			d.Temperature = append(d.Temperature, health.Of(math.Round(55+20*math.Sin(float64(p+9*i)/15))))
			d.Load = append(d.Load, health.Of(float64(p*p%17)/10))
			d.Traffic = append(d.Traffic, health.Of(float64(p*p%23)*1e5))
			d.UnderVoltage = append(d.UnderVoltage, health.Of(0))
		}
		d.CPU, d.Memory, d.Disk = d.Temperature, d.Temperature, d.Temperature
		n := api.NodeHealth{Node: name, Role: role, Report: &health.Report{Board: health.Board{Model: "Raspberry Pi 4 Model B"}, Temperature: health.Of(61), CPUs: health.Of(4),
			CPUPercent: health.Of(12), Traffic: health.Of(34500), Disks: []health.Disk{{Total: health.Of(10), Free: health.Of(6)}},
			Uptime: health.Of(3 * 86400), Load1: health.Of(0.4), MemoryTotal: health.Of(4), MemoryAvailable: health.Of(3), Power: health.Power{UnderVoltage: health.No}}}
		if i == 3 {
			n.Conditions = []health.Condition{{Type: health.Hot, Status: health.Yes, Message: markup, Advice: "add a fan", Since: now}, {Type: "OfANewerAgent", Status: health.Yes}}
			d.Changes = []health.Change{{Condition: n.Conditions[0]}}
		}
		nodes.Nodes, days.Nodes[name] = append(nodes.Nodes, n), d
	}
	page := func(name, address string, txt ...string) api.Service {
		return api.Service{Name: name, Type: "_http._tcp", Node: "pi1", Addresses: []string{address}, Port: 80, TXT: txt, Origin: "file"}
	}
	list := []api.Service{page(markup, "192.0.2.1"), page("A\u202egnp.exe", "192.0.2.1", "path=@other.invalid"), page(strings.Repeat("🍓", 15)+"⭐", "192.0.2.1", "path=//other.invalid"),
		page("Cámara", "other.invalid/?"), page(strings.Repeat("M", 63), "192.0.2.1"), page("Library", "192.0.2.1"), page("Fridge", "192.0.2.1")}
	list[5].Domain, list[6].Health, list[6].Since = "school", "failing", now.Add(-3*time.Hour)
	for i := len(list); i < services; i++ {
		s := page(fmt.Sprint("Service ", i), "192.0.2.1")
		s.Type = []string{"_http._tcp", "_ipp._tcp", "_javascript._tcp", "_constructor._tcp"}[i%4]
		list = append(list, s)
	}
	return map[string]any{
		"login": map[string]any{"name": "tablet", "role": api.Operator, "half": "secret"}, "members": members, "health": nodes, "health/day": days,
		"pods":     api.Pods{Pods: []api.Pod{{Host: "pi2", Namespace: "wiki", Name: "wiki-0", Ready: true}, {Host: "pi2", Namespace: "default", Name: markup}}},
		"services": api.Services{Services: list}, "services?browse": api.Services{},
		"history":        api.History{Changes: []api.Change{{Term: 2, Holder: "pi1", Previous: "pi2", Automatic: true, At: now, Reason: markup}}},
		"history/events": api.Happenings{Events: []api.Happening{{At: now, Node: "pi2"}, {At: now, Node: "pi2", Service: markup}}},
		"audit":          api.Audit{Records: []api.AuditRecord{{At: now, By: markup, Action: "pause", Outcome: api.Denied, Why: markup}}},
		"status": api.Status{Cluster: "home", Node: "pi3", Master: &api.Master{Node: "pi1", API: "ok"}, Failover: api.Failover{Possible: true, To: "pi2"},
			Quorum: api.Quorum{Voters: 3, Online: 3, HaveQuorum: true}, Standbys: []api.Standby{{Node: "pi2", Ready: true, Hot: true, LagSeconds: &lag}},
			Problems: []api.Problem{{Severity: api.Warning, What: markup, Do: "`sudo relevo acknowledge`, or `sudo relevo resume --force`, or `sudo relevo remove pi4`"}}},
	}
}

// open is logIn for a cluster that works, and waits for the overview.
func open(t *testing.T, answers map[string]any) (b *browser.Browser, url string, refusal *atomic.Int32) {
	b, url, refusal = logIn(t, answers)
	b.See("pi1 is the master; pi2 would take over.")
	return b, url, refusal
}

// grading gives a made-up status the state that an agent would, unless it has one.
type grading struct{ http.ResponseWriter }

func (g grading) Write(text []byte) (int, error) {
	var status api.Status
	if json.Unmarshal(text, &status) != nil || status.Cluster == "" || status.State != "" {
		return g.ResponseWriter.Write(text)
	}
	status.State = status.Verdict()
	return len(text), json.NewEncoder(g.ResponseWriter).Encode(status)
}

// logIn logs a browser in at the real files, with made-up answers; a handler among them gives its own. While refusal
// is not 0, it is their status.
func logIn(t *testing.T, answers map[string]any) (b *browser.Browser, url string, refusal *atomic.Int32) {
	s, refusal := New(Config{StateDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}), new(atomic.Int32)
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI == "/api/status" {
			w = grading{w}
		}
		if question, ok := strings.CutPrefix(r.RequestURI, "/api/"); !ok {
			s.ServeHTTP(w, r)
		} else if r.Method == http.MethodGet && !forwards(s, r.RequestURI) {
			t.Errorf("the web UI has no route for %s", r.RequestURI)
		} else if code := refusal.Load(); code != 0 {
			fail(w, int(code), "no")
		} else if handler, ok := answers[question].(http.HandlerFunc); ok {
			handler(w, r)
		} else {
			answer(w, http.StatusOK, answers[question])
		}
	}))
	t.Cleanup(srv.Close)
	b = browser.Start(t, browser.Options{Hosts: []string{"127.0.0.1"}})
	b.Open(srv.URL + "/#login=X")
	return b, srv.URL, refusal
}

func TestPageWithHostileNames(t *testing.T) {
	b, _, _ := open(t, crowd(5, 12))
	equal := func(script, want string) {
		t.Helper()
		if got := b.Eval(script); got != want {
			t.Errorf("%s is %q, want %q", script, got, want)
		}
	}
	b.See("hot standby")
	// Force, and what the role does not permit, is no button.
	equal("[...document.querySelectorAll('.stack button')].map(e => e.textContent).join()", "Acknowledge failovers,Copy,Copy")
	for _, v := range [][2]string{{"Overview", "Agnp.exe"}, {"Hosts", "OfANewerAgent"}, {"Events", "pi4: It is too hot"}, {"Who did what", "not allowed"}, {"Services", "Stopped answering"}, {"List", "Micro-cloud"}} {
		b.Press(v[0])
		b.See(v[1])
		if v[0] == "Services" {
			seeAge(t, b, "Stopped answering ", "3 hours ago", "")
		}
		b.Eval("document.querySelectorAll('details').forEach(e => e.open = true)")
		b.See(markup)
		equal("document.querySelectorAll('main img').length", "0")
		equal("[...document.links].filter(a => ![location.origin, 'http://192.0.2.1'].includes(a.origin)).join()", "")
		b.Inspect("hostile-" + strings.ToLower(strings.Fields(v[0])[0]))
	}
	b.Press("Printer")
	equal("document.querySelector('tbody').innerText.split('\\t')[0]", "Service 9")
	b.Type("Search", "CAMARA")
	equal("[...document.querySelectorAll('tbody th')].map(e => e.textContent).join()", "Cámara")
	b.Press("Hosts")
	b.Wait("document.querySelector('.hosts th button')?.textContent == 'pi4'") // the one with trouble

	b.Eval("document.body.append(document.createElement('button'))")
	if !strings.Contains(b.Findings(), "button-name") {
		t.Error("the checker does not find a button without a name")
	}
}

func TestPageWithoutAnswers(t *testing.T) {
	b, url, refusal := open(t, crowd(5, 12))
	for _, l := range [][2]string{{"de-DE,ca-ES,es", "pi2 prendria el relleu"}, {"es-419", "pi2 tomaría el relevo"}, {"ja", "pi2 would take over"}} {
		b.Call("Emulation.setUserAgentOverride", map[string]any{"userAgent": "test", "acceptLanguage": l[0]}, nil)
		b.Open(url)
		b.See(l[1])
	}
	// The wait is what is tested: it is longer than the time between two questions.
	if asked := b.Eval(`Object.defineProperty(document, 'hidden', {value: true, configurable: true});
		new Promise(done => { const real = fetch; let n = 0; fetch = (url, o) => (n += url.endsWith('status'), real(url, o));
			setTimeout(() => { delete document.hidden; done(n) }, 4500) })`); asked != "0" {
		t.Errorf("a page that nobody sees asked %s times", asked)
	}
	refusal.Store(http.StatusBadGateway)
	b.See("This is how it was")
	b.See("Last known: pi1 is the master")
	b.Inspect("stale")
	refusal.Store(0)
	b.Miss("This is how it was")
	refusal.Store(http.StatusForbidden)
	b.See("The session of this browser has ended.")
	b.Miss("pi1")
	b.Inspect("login")
}

// TestPageOfACrowd logs what the first view costs with 100 boards and 1000 services.
func TestPageOfACrowd(t *testing.T) {
	b, url, _ := open(t, crowd(100, 1000))
	for _, v := range [][2]string{{"overview", ".tile"}, {"boards", ".hosts"}, {"events", ".timeline"}, {"services", ".tile"}} {
		b.Open(url + "/#" + v[0])
		b.Wait("document.querySelector('" + v[1] + "')")
		scripts, all := b.Scripting()
		t.Logf("%s: %v without style and layout, %v in all", v[0], scripts.Round(time.Millisecond), all.Round(time.Millisecond))
	}
	b.Type("Search", "999")
	b.See("Service 999")
}
