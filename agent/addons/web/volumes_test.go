//go:build e2e

package web

import (
	"net/http"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// takeOrders answers each order with a function, and returns those that are no dry run.
func takeOrders(answers map[string]any, reply func(api.Order) api.Done) chan api.Order {
	orders := make(chan api.Order, 16)
	answers["do"] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var o api.Order
		if !decode(w, r, &o) {
			return
		}
		if !o.DryRun {
			orders <- o
		}
		answer(w, http.StatusOK, reply(o))
	})
	return orders
}

// TestPageOfVolumes has the data of replicas, and data that no service uses.
func TestPageOfVolumes(t *testing.T) {
	answers, named := household()
	bytes := int64(1_250_000_000)
	first, second := api.ServiceApp("default", "db-0"), api.ServiceApp("default", "db-1")
	*named["gitea"] = api.WorkloadStatus{Namespace: "default", Name: "db", Title: "db", Kind: "StatefulSet", App: first, State: api.WorkloadRunning}
	answers["apps"] = api.Apps{Namespaces: []api.App{
		{Name: first, State: api.AppRunning, Board: "pi1", CopyBoard: "pi2", Copied: time.Now(), Settings: &api.AppSpec{AutoFailover: new(true), Every: "1h30m"}},
		{Name: second, State: api.AppRunning, Board: "pi2"},
		{Name: "ns.shop", State: api.AppWorking, Work: &api.AppWork{Verb: api.VerbVolumeUnprotect, Step: "forget", Done: 2, Steps: 3}},
	}}
	answers["volumes"] = api.Volumes{Volumes: []api.Volume{
		{Namespace: "default", Claim: "rows-0", Host: "pi1", Bytes: &bytes, App: first, Protected: true, Workloads: []string{"db"}},
		{Namespace: "default", Claim: "rows-1", Host: "pi2", App: second, Workloads: []string{"db"}},
		{Namespace: "photos", Claim: markup, Host: "pi3", Bytes: &bytes, AtLeast: true}}}
	s := openHousehold(t, answers)
	s.Press("Services")
	s.See("Noting that it is not protected")
	s.See("photos")
	s.unfold("db", "photos")
	s.See("Copied every 90 minutes.")
	s.See("rows-0 · pi1 · 1.3 GB")
	s.See("rows-1 · pi2 no copy yet")
	s.See(markup)
	s.Inspect("volumes")
	for _, c := range []struct{ button, record, choose, order string }{
		{"Protect", "photos", "select').value = 'pi2'", `volume-protect ns.photos {"copy_on":"pi2"}`},
		{"Move", "default/db-1", "select').value = 'pi3'", `app-move ns.default.db-1 {"on":"pi3"}`},
		{"Copy now", "default/db-0", "input').value = '1m'", `app-copy ns.default.db-0 {"every":"1m"}`},
		{"Automatic failover", "default/db-0", "input').click()", `app-copy ns.default.db-0 {"auto_failover":false}`},
		{"Stop protecting", "default/db-0", "input').click()", `volume-unprotect ns.default.db-0 {"purge":true}`},
	} {
		s.Press(c.button + ": " + c.record)
		s.Wait("document.querySelector('dialog :is(select, input)')")
		s.Eval("document.querySelector('dialog " + c.choose)
		s.confirm(c.button, c.order)
	}
}

func TestLineOfAProtectedService(t *testing.T) {
	answers, named := household()
	named["gitea"].Moved, named["gitea"].Restored = time.Now(), true
	gitea := &answers["apps"].(api.Apps).Namespaces[1]
	gitea.AsideOn = []string{"pi3"}
	gitea.Warnings = []string{"pi3 has put its former data aside, in /var/lib/relevo-apps/" + gitea.Name + "/aside-1"}
	s := openHousehold(t, answers)
	s.Press("Services")
	s.See("Copied every minute. Last copy: ")
	s.has(lineOf("home-assistant")+" .outcome strong", "Would wait for its host, or until you press “The host is off”")
	s.See("pi2 · restored ")
	s.unfold("gitea")
	s.See("is still kept on pi3. It is not in use")
	s.Miss("/var/lib")
	s.Inspect("aside")
	s.Press("Delete the former data: gitea")
	s.confirm("Delete the former data", `app-copy ns.default.gitea {"delete_aside":true}`)
	s.Press("At risk")
	s.has(".head button strong", "grafana,zigbee2mqtt,jellyfin")
}

func TestBackupGapNeedsConsent(t *testing.T) {
	answers, _ := household()
	answers["login"] = api.Access{Name: "tablet", Role: api.Admin}
	answers["volumes"] = api.Volumes{Volumes: []api.Volume{{Namespace: "photos", Claim: "data", Host: "pi3"}}}
	orders := takeOrders(answers, func(o api.Order) api.Done {
		plan := &api.AppPlan{Steps: []string{"copy"}, BackupGap: true, Warnings: []string{"it is accepted"}}
		service := api.ServicePlan{Title: "album", Action: api.ProtectCopy, BackupGap: true, Price: plan.Warnings}
		if o.App == nil || !o.App.AcceptBackupGap {
			plan = &api.AppPlan{BackupGap: true, Obstacles: []string{"the job lacks it"}}
			service = api.ServicePlan{Title: "album", Action: api.ProtectRefused, BackupGap: true, Why: plan.Obstacles[0]}
		}
		return api.Done{App: plan, Protection: &api.ProtectionPlan{Services: []api.ServicePlan{service}}}
	})
	b, _, _ := open(t, answers)
	b.Press("Services")
	for _, c := range []struct{ name, accept string }{{"photos", "Plan again"}, {"grafana", "Accept an incomplete backup"}} {
		b.Press(c.name)
		b.Press("Protect: " + c.name)
		b.See("the job lacks it")
		b.Eval("document.querySelector('dialog input[name=accept_backup_gap]')?.click()")
		b.Press(c.accept)
		b.See("it is accepted")
		b.Press("Protect")
		b.Wait("!document.querySelector('dialog[open]')")
		if o := <-orders; o.App == nil || !o.App.AcceptBackupGap {
			t.Errorf("%s: %+v", c.name, o)
		}
	}
}
