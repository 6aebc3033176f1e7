//go:build e2e

package web

import (
	"net/http"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestPageNotifications(t *testing.T) {
	failing := api.NotifyTarget{ID: "3fa91c", Kind: "mail", Host: "mail.example.org:587", Pending: 2, Error: "refused " + markup}
	orders := make(chan api.Order, 3)
	answers := crowd(3, 7)
	answers["notifications"] = api.Notifications{Sender: "pi2", Targets: []api.NotifyTarget{failing}}
	answers["login"] = api.Access{Name: "tablet", Role: api.Admin}
	answers["do"] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var o api.Order
		if decode(w, r, &o) {
			orders <- o
			answer(w, http.StatusOK, api.Done{Text: "did " + string(o.Verb), Tested: []api.NotifyTarget{{Kind: "ntfy", Host: "pi"}}})
		}
	})
	b, _, _ := open(t, answers)
	b.Press("Alerts")
	b.See("Waiting messages: 2")
	b.Inspect("notifications")

	b.Press("Add a target")
	b.Type("URL", "ntfy://pi/s3cret")
	b.Inspect("notifications-add")
	b.Press("Add a target")
	b.See("Test accepted")
	if o := <-orders; o.Verb != api.VerbNotifyAdd || o.To != "" || *o.Notify != (api.NotifySpec{URL: "ntfy://pi/s3cret"}) {
		t.Errorf("%+v", o)
	}
	b.Press("Close")
	b.Press("Send a test: 3fa91c")
	b.See("did notify-test")
	b.Press("Close")
	b.Press("Remove the target: 3fa91c")
	b.Press("Remove the target")
	b.See("did notify-remove")
	for range 2 {
		if o := <-orders; o.To != failing.ID {
			t.Errorf("%+v", o)
		}
	}
}
