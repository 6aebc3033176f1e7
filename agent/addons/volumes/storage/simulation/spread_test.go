package simulation

import (
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/api"
)

// protectSixteen protects the services of addSixteen in one command, and returns the second hosts in its plans.
func (o *operator) protectSixteen(dryRun bool) string {
	var batch storage.Batch
	counts := map[string]int{}
	for i := range 16 {
		order := api.Order{Verb: api.VerbVolumeProtect, To: api.ServiceApp("notes", fmt.Sprint("s", i)), DryRun: dryRun, App: &api.AppSpec{Every: "1m"}}
		p, err := o.service.Controller().Submit(o.t.Context(), storage.Request{Order: order, Admin: true, Batch: &batch})
		if err != nil {
			o.violate("FAILED: %s: %v", order.To, err)
		}
		counts[p.CopyBoard]++
	}
	return fmt.Sprint(counts)
}

// addSixteen adds 16 services with data on n2.
func (o *operator) addSixteen() {
	for i := range 16 {
		name := fmt.Sprint("s", i)
		o.addWorkload("deployment", name, "", name)
		o.provision(name, "n2")
	}
}

// hasCopiesOn checks how many services have their copy on each host.
func (o *operator) hasCopiesOn(want string) {
	counts := map[string]int{}
	all, err := o.service.Controller().Overviews(o.t.Context())
	for _, view := range all {
		if r := view.Record; r.Copy != nil && r.Copy.Place == r.CopyTarget {
			counts[r.CopyTarget.Host]++
		}
	}
	if got := fmt.Sprint(counts); got != want {
		o.violate("the copies are on %s (%v), want %s", got, err, want)
	}
}

func TestSixteenServicesAreSpread(t *testing.T) {
	serviceScenario(t, func(o *operator) {
		const spread = "map[n1:4 n3:6 n4:6]"
		o.addSixteen()
		for _, dryRun := range []bool{true, false} {
			if got := o.protectSixteen(dryRun); got != spread {
				o.violate("dry run %t: the plans have %s, want %s", dryRun, got, spread)
			}
		}
		o.pass(3 * time.Minute)
		o.hasCopiesOn(spread)
		for _, h := range o.machines { // So several services choose before any has arrived.
			h.keepDelay = 90 * time.Second
		}
		n3 := o.machine("n3")
		n3.cordon()
		n3.cordonedSince = n3.cordonedSince.Add(-time.Hour)
		o.pass(8 * time.Minute)
		o.hasCopiesOn("map[n1:7 n4:9]")
	})
}

// keepsCopyOn lets the service write, and checks that a host has a recent copy all the time.
func (o *operator) keepsCopyOn(host string, length time.Duration) {
	for range length / (5 * time.Minute) {
		o.write()
		o.pass(5 * time.Minute)
		if r := o.record(); r.CopyTarget.Host != host || r.Copy == nil || r.Copy.Place.Host != host || o.copyAge() > 2*time.Minute {
			o.violate("%s has no recent copy: the second host is %s, and the copy %+v", host, r.CopyTarget.Host, r.Copy)
		}
	}
}

// cordonScenario starts from a service on n2 whose second host relevo has chosen: n3.
func cordonScenario(t *testing.T, script func(o *operator, n3 *machine)) {
	t.Parallel()
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --auto-failover")
		script(o, o.machine("n3"))
	})
}

func TestCopiesLeaveALongCordon(t *testing.T) {
	cordonScenario(t, func(o *operator, n3 *machine) {
		n3.cordon()
		o.keepsCopyOn("n3", 40*time.Minute)
		o.uncordon(n3)
		n3.cordon()
		o.keepsCopyOn("n3", 55*time.Minute)
		o.endTerm() // A new master does not count anew.
		o.beginTerm(o.master)
		o.pass(5 * time.Minute)
		o.keepsCopyOn("n4", 10*time.Minute)
		o.forecasts("")
		o.uncordon(n3)
		o.keepsCopyOn("n4", 70*time.Minute)
	})
}

func TestCopiesStayUntilAnotherHostHasOne(t *testing.T) {
	cordonScenario(t, func(o *operator, n3 *machine) {
		n3.cordon()
		n3.cordonedSince = n3.cordonedSince.Add(-time.Hour)
		o.machine("n4").refusesCopies = true
		o.keepsCopyOn("n3", 55*time.Minute)
		if refused := o.machine("n4").refusedCopies; refused != 1 {
			o.violate("n4 was tried %d times", refused)
		}
		o.machine("n4").refusesCopies = false
		o.pass(5 * time.Minute)
		o.keepsCopyOn("n4", 5*time.Minute)
	})
}

func TestCopiesStayOnANamedHost(t *testing.T) {
	cordonScenario(t, func(o *operator, n3 *machine) {
		o.must("volume copy notes --copy-on n3")
		n3.cordon()
		o.keepsCopyOn("n3", 70*time.Minute)
	})
}

func TestServiceReturnsAfterALongDrain(t *testing.T) {
	cordonScenario(t, func(o *operator, _ *machine) {
		o.drain(o.machine("n2"))
		o.hasAllWrites("n3", time.Hour)
		o.keepsCopyOn("n4", 10*time.Minute)
		o.uncordon(o.machine("n2"))
		o.isProtectedOn("n2", 2)
	})
}
