package simulation

import (
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

func TestAcceptAllLosses(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.copied = o.written
		o.write()
		o.set(o.machine("n2"), poweredOff)
		o.pass(5 * time.Minute)
		o.problem(api.CodeAppMoved)
		if all, _ := o.states(); all[0].AutoFailover.Ready {
			o.violate("it promises a failover, for which too few voters would be left")
		}
		if report, err := o.service.Controller().AcceptLosses(o.t.Context()); err != nil || !strings.Contains(report.Text, "data of notes") {
			o.violate("%q, %v", report.Text, err)
		}
		o.set(o.machine("n2"), up)
		o.pass(10 * time.Minute)
		o.runs(1, "n3")
		if moves := o.service.Moves(); len(moves) != 1 || moves[0].From != "n2" || len(o.machine("n2").glob("aside-*")) != 1 {
			o.violate("the history has %+v, or the newer data is gone", moves)
		}
	})
}

func TestUnprotectDeletesOnlyTheStagedCopy(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.protectWithFailover()
		second := o.machine("n3")
		if len(second.glob("data.new")) != 1 {
			o.violate("no copy stands by")
		}
		o.must("volume unprotect notes")
		if len(second.glob("data.new*")) > 0 || len(second.glob("copies/*")) == 0 {
			o.violate("n3 has %q", second.glob("*"))
		}
	})
}

func TestPinnedNamespaceWaitsForItsHost(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.nodeSelector = `"kubernetes.io/hostname": "n2"`
		o.must("volume protect notes")
		o.set(o.machine("n2"), poweredOff)
		o.pass(time.Minute)
		if all, _ := o.states(); !strings.HasSuffix(all[0].Why, "switch n2 on") {
			o.violate("the advice is %q", all[0].Why)
		}
	})
}

func TestOverviewHasAFailedDataDisk(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes")
		expect := func(failed bool) {
			o.pass(65 * time.Minute)
			if all, err := o.service.Controller().Overviews(o.t.Context()); err != nil || (all[0].Situation.Fault == plan.FaultDataDisk) != failed {
				o.violate("the overview is %+v (%v)", all, err)
			}
		}
		dir := o.machine("n2").path("")
		os.Rename(dir, dir+".usb")
		os.Symlink(dir+".gone", dir)
		expect(true)
		os.Rename(dir+".usb", dir+".gone")
		expect(false)
	})
}

func TestOverviewHasTheChoiceAfterAFailover(t *testing.T) {
	autoScenario(t, func(o *operator) {
		overview := func() storage.Overview {
			all, err := o.service.Controller().Overviews(o.t.Context())
			if err != nil {
				o.t.Fatal(err)
			}
			return all[0]
		}
		if settings := overview().App.Settings; !*settings.AutoFailover || settings.MaxLoss == "" {
			o.violate("the settings are %+v", settings)
		}
		o.copied = o.written
		o.write()
		o.set(o.machine("n2"), poweredOff)
		o.pass(5 * time.Minute)
		if losses := overview().Losses; len(losses) != 1 || losses[0].Host != "n2" || losses[0].Copy != "" || !losses[0].Copied.Before(losses[0].Moved) {
			o.violate("without n2 the losses are %+v", losses)
		}
		o.set(o.machine("n2"), up)
		o.pass(5 * time.Minute)
		loss := overview().Losses[0]
		if said, err := o.types("app restore notes --dry-run --copy " + loss.Copy); err != nil || loss.Copy == "" || len(said.Obstacles) > 0 {
			o.violate("there is no way back to %+v: %v", loss, err)
		}
		if _, err := o.service.Controller().AcceptLoss(o.t.Context(), loss.App); err != nil || len(overview().Losses) > 0 {
			o.violate("the loss was not accepted: %v", err)
		}
	})
}
