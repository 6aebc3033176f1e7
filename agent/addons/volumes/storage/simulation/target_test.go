package simulation

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// device is the hostPath of the application.
const device = "/dev/ttyUSB0"

func (h *machine) putFile(path string) {
	os.MkdirAll(filepath.Dir(h.run+path), 0o700)
	os.WriteFile(h.run+path, nil, 0o600)
}

// forecasts checks why the workload would not fail over. With "" it has to be ready.
func (o *operator) forecasts(why string) {
	all, _ := o.states()
	if got := all[0].AutoFailover; got.Ready != (why == "") || !strings.Contains(got.Why, why) {
		o.violate("the forecast is %+v, want %q", got, why)
	}
}

func TestSecondHostLacksDevice(t *testing.T) {
	autoScenario(t, func(o *operator) {
		const why = "needs /dev/ttyUSB0, which n3 lacks"
		os.Remove(o.machine("n3").run + device)
		o.pass(4 * time.Minute)
		o.forecasts(why)
		o.reports(api.CodeAppFailover, "--copy-on HOST")
		o.set(o.machine("n2"), poweredOff)
		o.waits(why)
		o.reports(api.CodeAppWaitsLost, "give n3 what its pods need")
		o.machine("n3").putFile(device) // The owner plugs it in there.
		o.pass(2 * time.Minute)
		if len(o.containers) != 1 || o.containers[0].Node != "n3" {
			o.violate("it has not moved: %+v", o.service.Problems())
		}
	})
}

func TestSecondHostIsOneWithTheImage(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.machine("n3").noImage = true
		o.machine("n4").noImage = true
		o.must("volume protect notes --auto-failover")
		o.pass(10 * time.Minute)
		o.forecasts("")
		if got := o.record().Copy.Place.Host; got != "n1" {
			o.violate("the copy is on %s", got)
		}
		o.must("volume copy notes --copy-on n3")
		o.pass(10 * time.Minute)
		o.forecasts("the image notes:1, which n3 cannot pull")
		o.machine("n3").noImage = false
		o.pass(30 * time.Minute)
		o.forecasts("")
	})
}

func (o *operator) protectWithFailover() {
	o.must("volume protect notes --auto-failover --copy-on n3")
	o.pass(2 * time.Minute)
}

// No check foresees that the pod does not start on n3.
func TestUnusedCopyReturns(t *testing.T) {
	for _, c := range []struct {
		state      hostState
		away       time.Duration
		lateWrites bool
	}{{poweredOff, time.Minute, true}, {cutOff, 20 * time.Minute, true}, {poweredOff, time.Minute, false}} {
		script := func(o *operator) {
			if o.isNamespace() {
				o.protectWithFailover()
			}
			if c.lateWrites {
				o.write()
			}
			newest := o.written
			o.machine("n3").noDevice = true
			o.set(o.machine("n2"), c.state)
			o.pass(time.Minute)
			if o.record().Primary.Host != "n3" {
				o.violate("it has not moved")
			}
			if o.isNamespace() {
				o.refused("volume cancel notes", "returns to n2 by itself")
			}
			o.pass(c.away)
			o.failOver()
			o.set(o.machine("n2"), up)
			o.pass(3 * time.Minute)
			o.runs(1, "n2")
			if o.written != newest {
				o.violate("it has returned to %q, and not %q", o.written, newest)
			}
		}
		autoScenario(t, script)
		volumeScenario(t, script)
	}
}

func runsWithoutBecomingReady(o *operator) {
	o.useNamespace()
	o.protectWithFailover()
	o.write()
	o.machine("n3").neverReady = true
	o.set(o.machine("n2"), poweredOff)
	o.pass(time.Minute)
	for range 2 {
		o.write()
		o.pass(80 * time.Second)
		copied := o.record().Copy
		if copied == nil || !slices.ContainsFunc(o.machine(copied.Place.Host).glob("copies/*/data"), func(dir string) bool { return readLog(dir) == o.written }) {
			o.violate("UNCOPIED: the last writes are in no copy: %+v", copied)
		}
	}
	newest := o.written
	o.set(o.machine("n2"), up)
	o.pass(5 * time.Minute)
	if o.written != newest || o.record().Primary.Host != "n3" {
		o.violate("WRITES UNDONE: it has %q on %s, and had %q", o.written, o.record().Primary.Host, newest)
	}
}

// strand fails the namespace over to n3, where its pod does not start.
func (o *operator) strand() {
	o.useNamespace()
	o.protectWithFailover()
	o.write()
	o.machine("n3").noDevice = true
	o.set(o.machine("n2"), poweredOff)
	o.pass(3 * time.Minute)
}

func neverStartsOnCopy(o *operator) {
	o.strand()
	o.set(o.machine("n2"), up)
	o.pass(3 * time.Minute)
	if len(o.containers) == 0 {
		o.violate("STAYS DOWN: all hosts are sound, and the volume is on %s", o.record().Primary.Host)
	}
}

func startsWhileReturnIsSaved(o *operator) {
	o.strand()
	for _, h := range o.machines {
		h.storeDelay = 3 * time.Second
	}
	o.set(o.machine("n2"), up)
	for range 200 {
		if work := o.record().Work; work != nil && work.Returns {
			break
		}
		o.pass(time.Second)
	}
	o.machine("n3").noDevice = false
	o.pass(time.Second)
	o.write()
	newest := o.written
	o.pass(3 * time.Minute)
	if o.written != newest || o.record().Primary.Host != "n3" {
		o.violate("WRITES UNDONE: it has %q on %s, and had %q", o.written, o.record().Primary.Host, newest)
	}
}

func losesHostWithOnlyImage(o *operator) {
	o.useNamespace()
	o.machine("n3").noImage = true
	o.protectWithFailover()
	o.set(o.machine("n2"), poweredOff)
	o.pass(2 * time.Minute)
	if host := o.record().Primary.Host; host != "n2" {
		o.violate("STRANDED: it has moved to %s", host)
	}
}

// startHazards has scripts in which pods start badly, and what happens without a protection.
var startHazards = []struct {
	protection, violation string
	script                func(*operator)
}{
	{"used copy", "WRITES UNDONE", runsWithoutBecomingReady},
	{"yield", "UNCOPIED", runsWithoutBecomingReady},
	{"late start", "WRITES UNDONE", startsWhileReturnIsSaved},
	{"host evidence", "WRITES UNDONE", runsUnreported},
	{"return", "STAYS DOWN", neverStartsOnCopy},
	{"target check", "STRANDED", losesHostWithOnlyImage},
	{"move limit", "FLAPPING", fillsEachHost},
	{"vouching", "UNVOUCHED", replacedWhileCutOff},
}

func TestPodsThatStartBadly(t *testing.T) {
	for _, hazard := range startHazards {
		if violation := simulate(t, 0, "", hazard.script); violation != "" {
			t.Errorf("%s: %s", hazard.protection, violation)
		}
	}
}

func TestPinnedPodIsCopiedAndRestored(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		const why = "pinned by its nodeSelector"
		o.nodeSelector = `"kubernetes.io/hostname": "n2"`
		o.warns("volume protect notes", why)
		copied := o.written
		o.must("volume protect notes")
		o.lists("data-notes-0 n2 true")
		o.refused("volume move notes", why)
		o.types("volume restore notes")
		o.runs(1, "n2")
		if o.written != copied {
			o.violate("it has %q, and not %q", o.written, copied)
		}
		o.write()
		o.types("lost n2")
		o.pass(time.Minute)
		o.refused("volume restore notes", why)
		o.set(o.machine("n2"), up)
		o.pass(time.Minute)
		o.runs(1, "n2")
	})
}

func TestPullIsRetriedWhileThePrimaryIsAway(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.machine("n3").noImage = true
		o.protectWithFailover()
		o.set(o.machine("n2"), poweredOff)
		o.waits("cannot pull")
		o.machine("n3").noImage = false
		o.pass(35 * time.Minute)
		if len(o.containers) != 1 || o.containers[0].Node != "n3" {
			o.violate("it has not moved: %+v", o.service.Problems())
		}
	})
}

// A volume that cannot move, or whose pod does not start, has to leave the API to those that can.
func TestWaitingSparesTheAPI(t *testing.T) {
	for _, lacksImage := range []bool{true, false} {
		volumeScenario(t, func(o *operator) {
			o.machine("n3").noImage = lacksImage
			o.machine("n3").noDevice = true
			o.protectWithFailover()
			o.requests = 0
			o.set(o.machine("n2"), poweredOff)
			o.pass(5 * time.Minute)
			t.Logf("lacks the image: %v, %d requests", lacksImage, o.requests)
			if o.requests > 900 {
				o.violate("it has made %d requests in five minutes", o.requests)
			}
		})
	}
}

// The owner types `lost` for the sake of another workload.
func TestLostLeavesWhatCannotStart(t *testing.T) {
	for _, insists := range []bool{false, true} {
		scenario(t, func(o *operator) {
			for _, other := range []string{"n1", "n3", "n4"} {
				os.Remove(o.machine(other).run + device)
			}
			o.types("lost n2")
			o.pass(time.Minute)
			o.reports(api.CodeAppWaitsRestore, "switch n2 on")
			host := "n2"
			if insists {
				o.types("app restore notes")
				host = "n3"
			}
			o.set(o.machine("n2"), up)
			o.pass(time.Minute)
			if len(o.containers) != 1 || o.containers[0].Node != host {
				o.violate("it does not run on %s: %+v", host, o.service.Problems())
			}
		})
	}
}

func TestNewMasterPromisesNoMoveToUnfitHost(t *testing.T) {
	autoScenario(t, func(o *operator) {
		os.Remove(o.machine("n3").run + device)
		o.set(o.machine("n2"), poweredOff)
		o.endTerm()
		o.beginTerm(o.machine("n3"))
		o.pass(5 * time.Second)
		if all, _ := o.service.Controller().Overviews(t.Context()); plan.DecideRecovery(all[0].Situation).Moving || all[0].Situation.Failover.Lacks == "" {
			o.violate("it is about to move: %+v", all[0])
		}
	})
}

func TestCancelWarnsOfWhatTheFormerHostLacks(t *testing.T) {
	scenario(t, func(o *operator) {
		o.machine("n3").noDevice = true
		o.types("app move notes")
		o.pass(time.Minute)
		os.Remove(o.machine("n2").run + device)
		o.warns("app stop notes", "which n2 lacks")
	})
}

func TestSlowPrefetchLetsCopiesGoOn(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.protectWithFailover()
		o.machine("n4").slowPull = true
		o.types("volume copy notes --copy-on n4")
		o.pass(time.Minute)
		if work := o.record().Work; work == nil || !work.IsPrefetch() {
			o.violate("no prefetch runs: %+v", work)
		}
		o.write()
		o.pass(7 * time.Minute)
		if readLog(o.machine("n4").path("data.new")) != o.written {
			o.violate("the last writes are in no copy")
		}
	})
}

// Each voter writes a note when the copy begins or ceases to count as recent.
func TestShortMaxLossStaysFresh(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.must("app copy notes --every 10s --max-loss 30s")
		o.pass(time.Minute)
		o.staleRenewals.Store(0)
		o.pass(2 * time.Minute)
		if n := o.staleRenewals.Load(); n > 0 {
			o.violate("%d renewals have called the copy too old", n)
		}
	})
}
