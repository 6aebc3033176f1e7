//go:build e2e

package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
)

// shop is the part of an agent that knows applications. It plans; the test says how the work goes on.
type shop struct {
	*browser.Browser
	t   *testing.T
	url string

	mu     sync.Mutex
	apps   api.Apps
	role   api.AccessRole
	asked  int
	orders chan api.Order // those that are no dry run
	hold   sync.Mutex     // delays their answer
}

func gitea() api.App {
	return api.App{Name: "gitea", State: api.AppAvailable,
		Title: api.Words{"en": "Gitea"}, Version: "1.24", Icon: "M6 3v12a3 3 0 1 0 .01 0M18 3a3 3 0 1 0 .01 0M18 9c0 6-9 3-12 6",
		About: api.Words{"en": "Keep code and its history.", "es": "Guarda código y su historia.", "ca": "Desa codi i la seva història."},
		Questions: []api.AppQuestion{
			{Key: "USER", Type: api.AskName, Label: api.Words{"en": "First account", "es": "Primera cuenta", "ca": "Primer compte"}, Default: "ada", Once: true},
			{Key: "PASSWORD", Type: api.AskPassword, Label: api.Words{"en": "Password", "es": "Contraseña", "ca": "Contrasenya"}, Once: true},
			{Key: "OPEN", Type: api.AskBool, Label: api.Words{"en": "Anybody may register"}, Default: "true"},
		}}
}

// installed returns an application on pi1 with a copy on pi2.
func installed(title string, state api.AppState) api.App {
	a := gitea()
	a.Name, a.Title, a.State = strings.ToLower(title), api.Words{"en": title}, state
	a.URL, a.ByAddress = "http://"+a.Name+".local:30081", "http://192.0.2.1:30081"
	a.Board, a.Folder, a.CopyBoard, a.Copied = "pi1", "/var/lib/relevo/apps/"+a.Name, "pi2", time.Now().Add(-20*time.Minute)
	return a
}

func planOf(o api.Order) *api.AppPlan {
	chosen, _ := json.Marshal(o.App)
	p := &api.AppPlan{Name: o.To, Version: "1.24", Board: "pi1", CopyBoard: "pi2", Folder: "/var/lib/relevo/apps/" + o.To,
		URL: "http://" + o.To + ".local:30081", Steps: []string{"apply"}, Digest: string(o.Verb) + string(chosen)}
	if o.App.On != "" {
		p.Board = o.App.On
	}
	if o.App.Port == 80 {
		p.Obstacles = []string{"the port 80 is no node port " + markup, "leave --port out, or type `relevo app install --port 0`"}
	}
	switch o.Verb {
	case api.VerbAppInstall:
		p.Makes = []string{"deployment.apps/" + o.To}
		if !o.DryRun {
			p.Logins = []api.AppLogin{{Label: api.Words{"en": "First account"}, Value: "ada"}, {Label: api.Words{"en": "Password"}, Value: "made-up-secret"}}
		}
	case api.VerbAppUpdate:
		p.Before, p.ByHand = "1.23", []string{"deployment.apps/wiki: spec.replicas"}
	case api.VerbAppRemove:
		p.Stays = []string{"pi1:" + p.Folder}
	case api.VerbAppPurge:
		p.Goes = []string{"pi2:" + p.Folder}
	case api.VerbAppCopy:
		p.Steps = nil
	}
	return p
}

func (s *shop) do(w http.ResponseWriter, r *http.Request) {
	var o api.Order
	if !decode(w, r, &o) {
		return
	}
	if o.Verb == api.VerbAppLog {
		lines := append(slices.Repeat([]string{"2026/12/29 17:02:11 router: completed GET /api/healthz for 10.42.0.1:40112, 200 OK"}, 199), markup)
		answer(w, http.StatusOK, api.Done{Logs: []api.ContainerLog{{Pod: "gitea-1", Container: "setup", Lines: lines}, {Pod: "gitea-1", Container: "gitea", Error: "it waits to start"}}})
		return
	}
	done := api.Done{Text: o.To + " counts as off"}
	cancels := o.Verb == api.VerbAppStop && o.To == "stuck"
	if o.Verb != api.VerbLost && !cancels {
		if done.App = planOf(o); !o.DryRun && o.Digest != done.App.Digest {
			s.t.Errorf("the order has the digest %s, and its plan %s", o.Digest, done.App.Digest)
		}
	}
	if !o.DryRun {
		s.orders <- o
		s.hold.Lock()
		defer s.hold.Unlock()
	}
	answer(w, http.StatusOK, done)
}

// openShop logs an admin in at a cluster whose pi5 is silent.
func openShop(t *testing.T, apps ...api.App) *shop {
	s := &shop{t: t, apps: api.Apps{Apps: apps}, role: api.Admin, orders: make(chan api.Order, 16)}
	locked := func(f func(http.ResponseWriter)) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { s.change(func() { f(w) }) }
	}
	answers := crowd(5, 7)
	answers["health"].(api.Health).Nodes[4].Report = nil
	answers["members"].(api.Members).Members[4].Status = "failed"
	answers["status"].(api.Status).Problems[0].Do = "if it is off, `sudo relevo lost pi5`"
	answers["do"] = http.HandlerFunc(s.do)
	answers["login"] = locked(func(w http.ResponseWriter) { answer(w, http.StatusOK, api.Access{Name: "tablet", Role: s.role}) })
	answers["apps"] = locked(func(w http.ResponseWriter) {
		s.asked++
		answer(w, http.StatusOK, s.apps)
	})
	s.Browser, s.url, _ = open(t, answers)
	return s
}

func (s *shop) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// set replaces the last application.
func (s *shop) set(a api.App) { s.change(func() { s.apps.Apps[len(s.apps.Apps)-1] = a }) }

// ordered checks the next order.
func (s *shop) ordered(want string) {
	s.t.Helper()
	select {
	case o := <-s.orders:
		chosen, _ := json.Marshal(o.App)
		if got := fmt.Sprintf("%s %s %s", o.Verb, o.To, chosen); got != want {
			s.t.Errorf("the order is %s, want %s", got, want)
		}
	case <-time.After(time.Minute):
		s.t.Fatalf("there is no order %s; the page says:\n%s", want, s.Eval("document.body.innerText"))
	}
}

// has checks the texts of the elements that a selector finds.
func (s *shop) has(selector, want string) {
	s.t.Helper()
	if got := s.Eval(fmt.Sprintf("[...document.querySelectorAll(%q)].map(e => e.textContent).join()", selector)); got != want {
		s.t.Errorf("%s is %q, want %q", selector, got, want)
	}
}

func TestPageInstallsAndBringsBack(t *testing.T) {
	s := openShop(t, api.App{Name: "adguard", State: api.AppAvailable}, gitea())
	s.has("main .stack button", "The host is off") // of the advice
	s.Press("Hosts")
	s.See("Does not answer")
	s.has("#board-pi5 button", "The host is off,Remove")
	s.change(func() {
		if s.asked > 0 {
			t.Error("other views ask for the applications")
		}
	})
	s.Press("Applications")
	s.Press("Install: Gitea")
	s.See("What will be made")
	s.Inspect("apps-install")
	s.Press("Install")
	s.ordered("app-install gitea {}")
	s.See("made-up-secret")
	s.Inspect("apps-logins")
	s.Press("Close")
	s.Wait("!document.documentElement.outerHTML.includes('made-up-secret')")

	a := installed("Gitea", api.AppWorking)
	a.CopyBoard, a.Work = "", &api.AppWork{Verb: api.VerbAppInstall, Step: "await", Done: 4, Steps: 5, Note: "its pod starts"}
	s.set(a)
	s.See("Waiting until it answers: its pod starts")
	s.has(".app h2", "Gitea,adguard")
	s.has("#app-gitea :is(a, button)", "Cancel,Log")
	a.State, a.Work = api.AppRunning, nil
	s.set(a)
	s.See("No copy yet")
	s.has(`a[href="http://gitea.local:30081"][rel~=noopener], a[href="http://192.0.2.1:30081"]`, "http://192.0.2.1:30081,Open")

	s.set(installed("Gitea", api.AppWaiting))
	seeAge(t, s.Browser, "Last copy: ", "20 minutes ago", ", on pi2.")
	s.Press("The host is off: pi1")
	s.See("pull its plug")
	s.Inspect("apps-lost")
	s.Press("Yes, pi1 is off")
	s.ordered("lost pi1 null")
	s.Wait("document.querySelector('dialog .badge')")
	s.Press("Close")
	a.Board, a.CameBack = "pi2", &api.AppReturn{At: time.Now().Add(-2 * time.Minute), From: "pi1", Copied: time.Now().Add(-1350 * time.Second)}
	s.set(a)
	seeAge(t, s.Browser, "It came back ", "2 minutes ago", ", after pi1 was lost. Its copy was 20 minutes old then.")
	s.See("Runs on pi2.")
}

func TestPageOrdersApplications(t *testing.T) {
	wiki := installed("Wiki", api.AppRunning)
	wiki.Newer = "1.24"
	s := openShop(t, gitea(), wiki, installed("Pad", api.AppStopped), installed("Photos", api.AppRemoved))
	s.Press("Applications")

	// Answers that leave the plan as it looks need no second confirmation. Passwords outlast a dialog closed too early.
	s.Press("Install: Gitea")
	s.Type("Password", `a"b`)
	s.Type("Anybody may register", " ")
	s.hold.Lock()
	s.Press("Install")
	s.ordered(`app-install gitea {"answers":{"OPEN":"false","PASSWORD":"a\"b"}}`)
	s.Press("Close")
	s.hold.Unlock()
	s.See("made-up-secret")
	s.Press("Close")

	s.Press("Install: Gitea")
	s.Press("Other choices")
	s.Type("Port", "80")
	s.Type("Show it in Cloudy", " ")
	s.Press("Install")
	s.See("the port 80 is no node port " + markup)
	s.See("leave “Port” out, or type relevo app install --port 0")
	s.Inspect("apps-obstacle")
	s.Eval("document.querySelector('[name=port]').value = 30099")
	s.Press("Plan again")
	s.Press("Install")
	s.ordered(`app-install gitea {"port":30099,"cloudy":false}`)
	s.See("made-up-secret")
	s.Press("Close")

	s.Press("Install: Photos")
	s.See("the accounts that it had")
	s.has("dialog [name^=answer]", "As beforeYesNo")
	s.Press("Cancel")

	s.Press("More: Wiki")
	s.Press("Move: Wiki")
	s.See("Nothing is lost")
	s.has("dialog option", "Let relevo choose,pi2,pi3,pi4")
	s.Eval("document.querySelector('[name=on]').value = 'pi3'")
	s.Press("Move")
	s.See("This is the plan with your choices.")
	s.Press("Move")
	s.ordered(`app-move wiki {"on":"pi3"}`)
	for _, o := range [][4]string{
		{"Update", "Wiki", "overwritten:\n\ndeployment.apps/wiki: spec.replicas", "app-update wiki {}"},
		{"Stop", "Wiki", "Its data stays.", "app-stop wiki {}"},
		{"Remove", "Wiki", "pi1:/var/lib/relevo/apps/wiki", "app-remove wiki {}"},
		{"Delete data", "Wiki", "pi2:/var/lib/relevo/apps/wiki", "app-purge wiki {}"},
		{"Start", "Pad", "It starts with", "app-start pad {}"},
	} {
		s.Press(o[0] + ": " + o[1])
		s.See(o[2])
		if o[0] == "Update" {
			s.Inspect("apps-update")
		}
		s.Press(o[0])
		s.ordered(o[3])
	}
	s.Press("Copy now: Wiki")
	s.See("There is nothing to do.")
	s.has("dialog button", "Plan again,Cancel")
}

func TestPageOfApplications(t *testing.T) {
	wiki, broker, moving := installed("Wiki", api.AppRunning), installed("Mosquitto", api.AppRunning), installed("Syncthing", api.AppWorking)
	wiki.Newer, wiki.CameBack = "1.25", &api.AppReturn{At: time.Now().Add(-time.Hour), From: "pi3", Copied: time.Now().Add(-80 * time.Minute)}
	broker.URL, broker.ByAddress, broker.CopyBoard, broker.Icon = "mqtt://mosquitto.local:31883", "mqtt://192.0.2.1:31883", "", ""
	moving.Work = &api.AppWork{Verb: api.VerbLost, Step: "activate", Done: 1, Steps: 4}
	own := gitea()
	own.Name, own.Title, own.Own = "mine", api.Words{"en": "Mine"}, true
	s := openShop(t, gitea(), own, wiki, broker, moving, installed("Pad", api.AppWaiting), installed("Photos", api.AppRemoved))
	for _, r := range []struct {
		role api.AccessRole
		want string
	}{
		{api.Viewer, ""},
		{api.Operator, "Update,Stop,Copy now,Automatic failover,Move,Remove,Install"},
		{api.Admin, "Update,Log,Stop,Copy now,Automatic failover,Move,Remove,Delete data,The host is off,Install,Install"},
	} {
		s.change(func() { s.role = r.role })
		s.Open(s.url + "/#login=X")
		s.Press("Applications")
		s.See("Runs on pi1.")
		s.has(":is(#app-wiki, #app-pad, #app-gitea, #app-mine) button", r.want)
	}
	s.has("#app-mosquitto :is(a, .copy code)", broker.URL)

	for _, l := range [][3]string{{"es", "Guarda código", "Instalar: Gitea"}, {"ca", "Desa codi", "Instal·la: Gitea"}, {"en", "Keep code", "Install: Gitea"}} {
		s.Call("Emulation.setUserAgentOverride", map[string]any{"userAgent": "test", "acceptLanguage": l[0]}, nil)
		s.Open(s.url + "/#apps")
		s.See(l[1])
		s.Inspect("apps-" + l[0])
		s.Press(l[2])
		s.See("Anybody may register") // it has no other language
		s.Inspect("apps-install-" + l[0])
	}
	s.Press("Cancel")

	bad, words := installed("Bad", api.AppRunning), api.Words{"en": markup}
	bad.Title, bad.About, bad.Icon, bad.URL, bad.ByAddress = words, words, markup, "javascript:alert(1)//http://", "data:text/html,"+markup
	bad.Why, bad.Warnings, bad.Failed, bad.Newer = markup, []string{markup}, &api.AppFailure{Verb: api.VerbAppUpdate, Why: markup}, markup
	bad.Questions = []api.AppQuestion{{Key: markup, Type: api.AskChoice, Label: words, Choices: []string{markup}}}
	s.change(func() {
		s.apps = api.Apps{Apps: []api.App{bad, installed("Newer", "constructor")}, Unknown: markup, Warnings: []string{markup}}
	})
	s.Open(s.url + "/#apps") // A page that has a list would keep it.
	s.See("It failed while updating.")
	s.See(bad.URL)
	s.Inspect("apps-hostile")
	s.Press("Update: " + markup)
	s.Press("Other choices")
	s.has("main img, dialog img, main a, #app-bad svg", "")
	s.has("#app-bad h2, dialog h2", markup+",Update: "+markup)
	s.Inspect("apps-hostile-dialog")
}

func TestPageOfHTTPS(t *testing.T) {
	offered, plain, secure := gitea(), installed("Wiki", api.AppRunning), installed("Pad", api.AppRunning)
	offered.HTTPS, plain.HTTPS, secure.HTTPS = true, true, true
	plain.Settings, secure.Settings = &api.AppSpec{Plain: new(true)}, &api.AppSpec{Plain: new(false)}
	secure.URL, secure.ByAddress = "https://pad.local", ""
	s := openShop(t, offered, plain, secure)
	s.Press("Applications")
	s.See("A browser warns until")
	s.has(".view > .quiet", "Without encryption: \u2068Wiki\u2069. Others in this network could read what you send there, passwords too.")
	s.has("#app-pad a[href='ca.crt'], #app-wiki a[href='ca.crt']", "Certificate for this device")
	s.has("#app-pad details button", "Stop,Copy now,Automatic failover,Move,Remove,Delete data")

	s.Press("More: Wiki")
	s.Press("Encrypt its connections: Wiki")
	s.See("its plain port is closed")
	s.Inspect("apps-https")
	s.Press("Encrypt its connections")
	s.ordered(`app-update wiki {"plain":false}`)

	s.Press("Install: Gitea")
	s.Press("Other choices")
	s.See("passwords can be read")
	s.Eval(`document.querySelector('dialog input[name=plain]').checked = true`)
	s.Press("Install")
	s.ordered(`app-install gitea {"plain":true}`)
}

func TestPageOfAStuckInstall(t *testing.T) {
	stuck := installed("Stuck", api.AppWorking)
	stuck.Work = &api.AppWork{Verb: api.VerbAppInstall, Step: "pull", Steps: 6}
	s := openShop(t, stuck)
	s.Press("Applications")
	s.Press("Log: Stuck")
	s.See(markup)
	s.See("it waits to start")
	s.Inspect("apps-log")
	s.Press("Close")
	s.Wait("!document.querySelector('.log')") // it may hold secrets

	s.Press("Cancel: Stuck")
	s.See("is rolled back")
	s.Inspect("apps-cancel")
	s.Press("Stop this work")
	s.ordered("app-stop stuck {}")
}
