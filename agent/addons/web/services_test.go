//go:build e2e

package web

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
)

// household returns the answers of a cluster that has a service for each kind of forecast. Its services are also
// returned by name, for a test to change before it opens the page.
func household() (map[string]any, map[string]*api.WorkloadStatus) {
	copied := time.Now().Add(-20 * time.Second)
	var list []api.WorkloadStatus
	var records []api.App
	add := func(name, hosts string, f api.Forecast) {
		w := api.WorkloadStatus{Namespace: "default", Name: name, Title: name, Kind: "Deployment", State: api.WorkloadRunning,
			Hosts: strings.Fields(hosts), URL: "http://" + name + ".home.arpa/", Forecast: f}
		if f.To != "" {
			w.App = api.ServiceApp(w.Namespace, name)
			records = append(records, api.App{Name: w.App, State: api.AppRunning, Board: hosts, CopyBoard: f.To, Copied: copied, Settings: &api.AppSpec{Every: "1m"}})
		}
		list = append(list, w)
	}
	add("grafana", "pi3", api.Forecast{Outcome: api.OutcomeDataLost, Why: api.ProtectCommand("grafana"), Unprotected: true})
	add("home-assistant", "pi3", api.Forecast{Outcome: api.OutcomeWaits, To: "pi2", Copied: copied})
	add("zigbee2mqtt", "pi1", api.Forecast{Outcome: api.OutcomeStaysDown, Why: "needs /dev/ttyUSB0"})
	add("coredns", "pi1 pi2", api.Forecast{Outcome: api.OutcomeContinues})
	add("gitea", "pi2", api.Forecast{Outcome: api.OutcomeMoves, To: "pi3", Copied: copied})
	add("homepage", "pi2", api.Forecast{Outcome: api.OutcomeReplaced})
	add("jellyfin", "pi1", api.Forecast{Outcome: api.OutcomeEvicted, Minutes: 6, Why: "it has an NFS volume"})
	add("vaultwarden", "pi2", api.Forecast{Outcome: api.OutcomeMoves, To: "pi1", Copied: copied, Risks: []string{"its pod affinity may exclude pi1"}})
	named := map[string]*api.WorkloadStatus{}
	for i, w := range list {
		named[w.Name] = &list[i]
	}
	named["grafana"].Protectable = true
	named["zigbee2mqtt"].Edit = &api.Edit{Code: api.EditDevice, Text: "use an adapter in the network"}
	named["coredns"].Namespace = "kube-system"
	named["coredns"].URL = ""

	answers := crowd(3, 7)
	answers["workloads"] = api.Workloads{Workloads: list}
	answers["apps"] = api.Apps{Namespaces: records}
	answers["history"] = api.History{Changes: []api.Change{}}
	answers["services"] = api.Services{Services: []api.Service{
		{Name: "relevo on pi1", Type: "_relevo._tcp", Node: "pi1", Addresses: []string{"192.0.2.1"}, Port: 7945, Origin: "agent"}}}
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{}
	status.Workloads = &api.WorkloadSummary{Total: len(list), Running: len(list)}
	answers["status"] = status
	return answers, named
}

// protectionOf answers an order to protect services. The plan for the wiki changes before it is confirmed.
func protectionOf(o api.Order) *api.ProtectionPlan {
	const pause = "its pods pause for a moment at each copy"
	grafana := api.ServicePlan{Title: "grafana", Action: api.ProtectCopy, Outcome: api.OutcomeWaits, MayFailOver: true, CopyHost: "pi1", Bytes: 42e6, Price: []string{pause}}
	if o.App != nil && o.App.AutoFailover != nil {
		grafana.Action, grafana.Outcome, grafana.MayFailOver = api.ProtectFailover, api.OutcomeMoves, false
	}
	wiki := api.ServicePlan{Title: "wiki", Action: api.ProtectCopy, Outcome: api.OutcomeWaits, CopyHost: "pi2", Price: []string{pause, "its pods restart once"}}
	zigbee := api.ServicePlan{Title: "zigbee2mqtt", Action: api.ProtectNothing, Outcome: api.OutcomeStaysDown,
		Edit: &api.Edit{Code: api.EditDevice, Text: markup, Commands: []string{"kubectl edit deployment zigbee2mqtt"}}}
	protected := api.ServicePlan{Title: "home-assistant", Action: api.ProtectNothing, Outcome: api.OutcomeWaits, Why: "it has its copies"}
	if !o.DryRun {
		wiki = api.ServicePlan{Title: "wiki", Action: api.ProtectRefused, Why: "its plan has changed"}
	}
	plans := map[string][]api.ServicePlan{"": {grafana, wiki, zigbee, protected}, "default/grafana": {grafana}, "default/zigbee2mqtt": {zigbee}}
	return &api.ProtectionPlan{Digest: "d", LeastWait: 25, Services: plans[o.To]}
}

// openHousehold logs an admin in, and records the orders.
func openHousehold(t *testing.T, answers map[string]any) *shop {
	s := &shop{t: t, role: api.Admin}
	answers["login"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		s.change(func() { answer(w, http.StatusOK, api.Access{Name: "tablet", Role: s.role}) })
	})
	s.orders = takeOrders(answers, func(o api.Order) api.Done {
		if !o.DryRun && o.Digest != "d" && o.Verb != api.VerbLost && o.Verb != api.VerbRemove {
			t.Errorf("%s lacks the digest of its plan", o.Verb)
		}
		return api.Done{App: &api.AppPlan{Steps: []string{"copy"}, Digest: "d"}, Protection: protectionOf(o)}
	})
	s.Browser, s.url, _ = open(t, answers)
	return s
}

// confirm presses the button of a dialog, checks the order, and waits until the dialog has closed.
func (s *shop) confirm(button, order string) {
	s.t.Helper()
	s.Press(button)
	s.ordered(order)
	s.Wait("!document.querySelector('dialog[open]')")
}

func lineOf(name string) string { return "#service-Deployment-default_" + name }

// unfold opens the lines of some services.
func (s *shop) unfold(titles ...string) {
	s.t.Helper()
	s.Wait("document.querySelector('.head button')")
	for _, title := range titles {
		s.Press(title)
	}
}

func TestPageOfServices(t *testing.T) {
	answers, _ := household()
	s := openHousehold(t, answers)
	s.See("Would lose data")
	s.has(".services > :not(.ok)", "")
	s.has(".outlook .outcome small", "1,1,1,1,2,1,1")
	s.Inspect("household-overview")
	s.Press("Services")
	s.unfold("grafana", "zigbee2mqtt", "jellyfin", "gitea")
	s.See("Restore")
	s.Wait("/grafana.*vaultwarden.*Parts of Kubernetes.*relevo on pi1/s.test(document.body.innerText)")
	s.Miss("coredns")
	s.has(lineOf("grafana")+" .outcome.critical", "✕Would lose data")
	s.has(lineOf("jellyfin")+" .outcome.warning", "!Would be replaced after 6 min")
	s.has(lineOf("gitea")+" .outcome.ok", "✓Would move automatically")
	s.has(`a[href="http://gitea.home.arpa/"][rel~=noopener]`, "Open")
	s.Inspect("household-services")

	s.Press("Protect all")
	s.See("Copies on pi1 (42 MB)")
	s.has("dialog .bullets li", "its pods pause for a moment at each copy,\u2068wiki\u2069: its pods restart once")
	s.has("dialog h3", "grafana,wiki,zigbee2mqtt")
	s.Inspect("household-protect")
	s.Press("Protect")
	s.ordered("workloads-protect  null")
	s.See("its plan has changed")
	s.Press("Close")
	s.Press("Protect: grafana")
	s.See("After 25 s.")
	s.Eval("document.querySelectorAll('dialog [type=radio]')[1].click()")
	s.See("With automatic failover the data is copied")
	s.confirm("Protect", `workloads-protect default/grafana {"auto_failover":true,"failover_wait":"5m"}`)
	s.Press("How to protect: zigbee2mqtt")
	s.See(markup)
	s.has("dialog :is(code, button)", "kubectl edit deployment zigbee2mqtt,Copy,Close")
	s.Press("Close")
	s.Press("Move: gitea")
	s.confirm("Move", "app-move ns.default.gitea {}")
	s.Press("Restore: gitea")
	s.confirm("Restore", "app-restore ns.default.gitea {}")
	s.Type("Search", "VAULT")
	s.has(".head button strong", "vaultwarden")

	for _, c := range []struct {
		role           api.AccessRole
		language, want string
	}{
		{api.Viewer, "en", "grafana,Open,gitea,Open"},
		{api.Operator, "ca", "grafana,Obre,gitea,Obre,Trasllada,Copia ara,Relleu automàtic"},
		{api.Admin, "es", "grafana,Abrir,Proteger,gitea,Abrir,Trasladar,Copiar ahora,Relevo automático,Restaurar,Dejar de proteger"},
	} {
		s.change(func() { s.role = c.role })
		s.Call("Emulation.setUserAgentOverride", map[string]any{"userAgent": "test", "acceptLanguage": c.language}, nil)
		s.Open(s.url + "/#login=X")
		s.See("grafana")
		s.Eval("location.hash = 'services'; import('/cluster.js').then(m => { window.cluster = m })")
		s.Wait("cluster.known.apps && cluster.link.session.role == '" + string(c.role) + "'")
		s.unfold("grafana", "gitea")
		s.has(fmt.Sprintf(":is(%s, %s) :is(a, button)", lineOf("grafana"), lineOf("gitea")), c.want)
		if c.language != "en" {
			s.Inspect("household-" + c.language)
		}
		s.checkPhoneMenu()
	}
}

// checkPhoneMenu checks that the menu has one row, and shows the current view although that is its last.
func (s *shop) checkPhoneMenu() {
	s.t.Helper()
	s.Screen(browser.Phone, "light")
	if rows := s.Eval("new Set([...document.querySelectorAll('nav a')].map(a => a.offsetTop)).size"); rows != "1" {
		s.t.Errorf("the menu has %s rows on a phone", rows)
	}
	s.Eval("location.hash = 'notifications'")
	s.Wait("document.querySelector('nav :last-child[aria-current]')?.getBoundingClientRect().right <= innerWidth")
}

func TestPageOfServicesInTrouble(t *testing.T) {
	answers, named := household()
	answers["members"].(api.Members).Members[2].Status = "failed"
	for _, name := range []string{"grafana", "home-assistant"} {
		w := named[name]
		w.State = api.WorkloadDown
		w.Incident = "pi3"
		w.Why = "pi3 does not answer"
		w.Do = "switch pi3 on; or pull its plug and type `sudo relevo lost pi3`"
	}
	status := answers["status"].(api.Status)
	status.Workloads.Running = 3
	status.Problems = []api.Problem{{What: "pi3 is lost", Do: "`sudo relevo remove pi3 --off`"}}
	answers["status"] = status
	answers["apps"].(api.Apps).Namespaces[0].State = api.AppWaiting
	named["grafana"].Forecast = api.Forecast{Outcome: api.OutcomeDataLost, StartsEmpty: true}
	named["zigbee2mqtt"].State = api.WorkloadImpaired
	named["zigbee2mqtt"].DataOn = "pi3"
	named["home-assistant"].Forecast = api.Forecast{Outcome: api.OutcomeDataLost, StartsEmpty: true, AwaitsData: true}
	named["homepage"].State = api.WorkloadUnreachable
	named["homepage"].Behind = "traefik"
	named["coredns"].State = api.WorkloadUnready
	named["jellyfin"].Title = markup
	named["jellyfin"].URL = "javascript:alert(1)//http://"
	named["jellyfin"].App = named["gitea"].App
	s := openHousehold(t, answers)
	for _, view := range []string{"Overview", "Services"} {
		s.Press(view)
		s.Wait("document.getElementById('view-" + strings.ToLower(view) + "')")
		s.See("It runs without its data, which is on pi3.")
		s.See("traefik\u2069, which does not run.")
		s.See("coredns")
		s.See(markup)
		s.Wait("!document.querySelector('main img, a[href^=javascript]')")
	}
	s.has(".services > .critical .head button strong", "grafana,home-assistant,homepage")
	s.Eval("import('/cluster.js').then(m => { window.cluster = m })")
	s.Wait("cluster.known.apps")
	s.unfold("home-assistant", "gitea")
	s.has(lineOf("home-assistant")+" :is(a, button)", "home-assistant,The host is off")
	s.Inspect("household-trouble")
	s.Press("Restore: gitea")
	s.See("This also affects \u2068" + markup)
	s.Press("Cancel")

	s.Press("The host is off: pi3")
	s.See("It starts on another host without its data.")
	s.See("It waits for its data, until you accept that loss.")
	s.Press("Cancel")

	// Only somebody who has pulled its plug declares the host off.
	s.Press("Overview")
	s.Press("Remove: pi3")
	s.Press("Remove pi3")
	s.ordered("remove pi3 null")
	s.See("Done")
	s.Press("Close")
	s.Press("Remove: pi3")
	s.See("It starts on another host without its data.")
	s.See("pi3 has the copy of default/gitea.")
	s.Inspect("household-remove")
	s.Eval("document.querySelector('dialog [name=off]').click()")
	s.Press("Remove pi3")
	s.ordered("lost pi3 null")
	s.ordered("remove pi3 null")
}

func TestPageAdvisesOnRecordsInOneNamespace(t *testing.T) {
	answers, _ := household()
	gitea := api.ServiceApp("default", "gitea")
	status := answers["status"].(api.Status)
	status.Problems = []api.Problem{{Code: api.CodeAppCopy, Values: api.Values{Name: gitea}}, {Code: api.CodeVolumeUnprotected, Values: api.Values{Name: "wiki"}}}
	answers["status"] = status
	s := openHousehold(t, answers)
	s.See("has no recent copy")
	s.has(".edge :is(.copy code, .row > button)", "sudo relevo volume copy default/gitea,Protect all,sudo relevo volume unprotect wiki --keep-services")
}
