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

// TestPageOfVolumes has the states that TestShortWalks does not reach.
func TestPageOfVolumes(t *testing.T) {
	bytes, copied := int64(1_250_000_000), time.Now().Add(-12*time.Minute)
	namespaces := []api.App{
		{Name: "ns.wiki", State: api.AppRunning, Board: "pi1", Folder: "/data", CopyBoard: "pi2", Copied: copied,
			CopyInterval: 60, AutoFailover: &api.AutoFailover{Ready: true, Wait: 25}, Settings: &api.AppSpec{AutoFailover: new(true)}},
		{Name: "ns.blog", State: api.AppRunning, Board: "pi1", Folder: "/data", CopyBoard: "pi2", Copied: copied},
		{Name: "ns.shop", State: api.AppWorking, Board: "pi2", Work: &api.AppWork{Verb: api.VerbAppMove, Step: "copy", Done: 1, Steps: 5}},
	}
	answers := crowd(3, 7)
	answers["login"] = api.Access{Name: "tablet", Role: api.Admin}
	answers["apps"] = api.Apps{Namespaces: namespaces}
	answers["volumes"] = api.Volumes{Namespaces: namespaces, Volumes: []api.Volume{
		{Namespace: "photos", Claim: markup, Host: "pi3", Bytes: &bytes, AtLeast: true}, {Namespace: "scratch", Claim: "cache", Accepted: true},
		{Namespace: "wiki", Claim: "pages-wiki-0", Host: "pi1", Bytes: &bytes, Managed: true, Protected: true}, {Namespace: "wiki", Claim: "new", Host: "pi1"}}}
	orders := takeOrders(answers, func(o api.Order) api.Done {
		return api.Done{App: &api.AppPlan{Name: o.To, Steps: []string{"copy"}, Digest: "d", Copies: []api.AppCopy{{Name: "pi2/7", At: copied}}}}
	})
	b, _, _ := open(t, answers)
	b.Press("Volumes")
	b.Wait(`/pages-wiki-0\s+pi1\s+1.3 GB/.test(document.body.innerText)`)
	seeAge(t, b, "Last copy: ", "12 minutes ago", ", on pi2.")
	b.See("It fails over by itself after 25 s, and is copied every 60 s while it changes.")
	b.Inspect("volumes")
	for _, c := range []struct {
		button, namespace, field, value string
		verb                            api.Verb
	}{
		{"Protect", "photos", "copy_on", "pi2", api.VerbVolumeProtect},
		{"Move", "wiki", "on", "pi3", api.VerbAppMove},
		{"Restore", "wiki", "copy", "pi2/7", api.VerbAppRestore},
	} {
		b.Press(c.button + ": " + c.namespace)
		b.Wait("document.querySelector('dialog select[name=" + c.field + "]')")
		b.Eval("document.querySelector('dialog select').value = '" + c.value + "'")
		b.Inspect("volumes-" + c.field)
		b.Press(c.button)
		b.Wait("!document.querySelector('dialog[open]')")
		if o := <-orders; o.Verb != c.verb || o.To != api.NamespaceApp(c.namespace) || o.Digest != "d" || o.App.CopyOn+o.App.On+o.App.Copy != c.value {
			t.Errorf("%s: %+v, %+v", c.button, o, o.App)
		}
	}
	for _, c := range []struct {
		button, namespace string
		verb              api.Verb
		on                bool
	}{{"Protect", "photos", api.VerbVolumeProtect, true}, {"Automatic failover", "blog", api.VerbAppCopy, true}, {"Automatic failover", "wiki", api.VerbAppCopy, false}} {
		b.Press(c.button + ": " + c.namespace)
		b.Wait("document.querySelector('dialog input[name=auto_failover]')")
		b.Eval("document.querySelector('dialog input[name=auto_failover]').click()")
		b.Inspect("volumes-auto-" + c.namespace)
		b.Press(c.button)
		b.Wait("!document.querySelector('dialog[open]')")
		if o := <-orders; o.Verb != c.verb || o.App.AutoFailover == nil || *o.App.AutoFailover != c.on {
			t.Errorf("%s: %+v, %+v", c.button, o, o.App)
		}
	}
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
	for _, c := range []struct{ view, button, accept string }{{"Volumes", "Protect: photos", "Plan again"}, {"Services", "Protect: grafana", "Accept an incomplete backup"}} {
		b.Press(c.view)
		if c.view == "Services" {
			b.Press("grafana")
		}
		b.Press(c.button)
		b.See("the job lacks it")
		b.Eval("document.querySelector('dialog input[name=accept_backup_gap]')?.click()")
		b.Press(c.accept)
		b.See("it is accepted")
		b.Press("Protect")
		b.Wait("!document.querySelector('dialog[open]')")
		if o := <-orders; o.App == nil || !o.App.AcceptBackupGap {
			t.Errorf("%s: %+v", c.view, o)
		}
	}
}
