//go:build e2e

package web

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestPageRescues(t *testing.T) {
	answers, _ := household()
	plan := api.Plan{From: "pi1", To: "pi2", Lost: []string{"pi1", "pi3"}, Wait: 75, Digest: "early",
		Checks: []api.Finding{{Check: "data", Result: api.FindingWarning, What: "the replica ends at revision 7 of term 1"}}}
	c := openChanging(t, answers, func(api.Order) api.Done { return api.Done{Plan: new(plan)} })
	ordered := func(want api.Order) {
		t.Helper()
		c.Press("Yes, go on")
		c.See("pi2 is taking over.")
		if got := <-c.orders; got.Verb != want.Verb || got.To != want.To || got.Force != want.Force || got.Digest != want.Digest {
			t.Errorf("the order is %+v, want %+v", got, want)
		}
	}
	c.change(func() {
		c.status.Node, c.status.Master = "pi3", nil
		c.status.Standbys = []api.Standby{{Node: "pi2", FreshAt: time.Now().Add(-time.Minute)}}
		c.status.Rescue = &api.Rescue{Verb: api.VerbRecover, Node: "pi2", Page: "https://192.0.2.2:7443/"}
	})
	c.See("That is decided on the page of pi2.")
	c.has(`a[href="https://192.0.2.2:7443/"]`, "That is decided on the page of pi2.")
	c.Miss("Go on with pi2")

	c.change(func() { c.status.Node = "pi2" })
	c.Press("Go on with pi2")
	c.See("This is possible in 75 seconds")
	c.Miss("Yes, go on")
	c.change(func() { plan.Possible, plan.Wait, plan.Digest = true, 0, "ripe" })
	c.Eval("document.querySelector('dialog .main').click()")
	c.See("this is off: pi1 and pi3")
	c.See("pi2 last had everything")
	c.seesNoEnglish("dialog")
	c.Inspect("rescue")
	ordered(api.Order{Verb: api.VerbRecover, To: "pi1,pi3", Digest: "ripe"})
	c.change(func() { c.status.Master = &api.Master{Node: "pi2", API: api.APIWorks} })
	c.See("pi2 is the master, and Kubernetes works.")
	c.Press("Close")

	c.change(func() {
		plan.Lost = nil
		c.status.Node, c.status.Master, c.status.Standbys = "pi3", nil, []api.Standby{}
		c.status.Rescue = &api.Rescue{Verb: api.VerbFailover, Node: "pi2"}
	})
	c.See("As pi3 sees it")
	c.Press("Go on with pi2")
	c.See("It is not known how old the data of pi2 is.")
	ordered(api.Order{Verb: api.VerbFailover, To: "pi2", Force: true, Digest: "ripe"})
	c.Press("Close")

	c.change(func() {
		plan.Lost = []string{"pi1"}
		c.status.Node, c.status.Problems = "pi2", []api.Problem{{Severity: api.Critical, Code: api.CodePartnerAwaited}}
		c.status.Rescue = &api.Rescue{Verb: api.VerbRecover, Node: "pi2"}
	})
	c.speak("es")
	c.Press("Seguir con pi2")
	c.See("Si pi1 ha sido el maestro mientras tanto")
}
