package simulation

import (
	"strings"
	"testing"
	"time"
)

func TestNoSettingEndsWithoutAWord(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.provision("films", "n2")
		o.must("volume protect notes --copy-on n3 --every 15m --exclude films")
		o.warns("volume copy notes --auto-failover", "its --every 15m ends")
		o.must("volume copy notes --auto-failover --every 20s --max-loss 1h --failover-wait 5m")
		o.warns("volume copy notes --auto-failover=false", "--failover-wait 5m --max-loss 1h --every 20s")
		o.warns("volume move notes", "--copy-on n3 becomes --copy-on n2")
		o.warns("volume restore notes", "its --copy-on n3 ends")
		const all = "--auto-failover --failover-wait 5m --max-loss 1h --every 20s --copy-on n3 --exclude 'films'"
		o.warns("volume unprotect notes", all)
		o.must("volume unprotect notes")
		o.warns("volume protect notes", all)
	})
}

func TestCopyOnEndsWithAWordWithoutACommand(t *testing.T) {
	for _, event := range []func(*operator){
		func(o *operator) { o.reinstall("n3", time.Minute) },
		func(o *operator) { o.types("lost n2") },
	} {
		volumeScenario(t, func(o *operator) {
			o.must("volume protect notes --copy-on n3")
			event(o)
			o.startsOn("n3")
			if warnings := o.record().Warnings; !strings.Contains(strings.Join(warnings, "\n"), "its --copy-on n3 ends") {
				o.violate("the record warns %q", warnings)
			}
		})
	}
}

func TestShortIntervalOutlastsAClusterRestore(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --auto-failover")
		o.backUp()
		o.must("volume copy notes --every 20s")
		o.restoreCluster(0)
		o.runs(1, "n2")
		if r := o.record(); r.Interval() != 20*time.Second {
			o.violate("the interval is %v", r.Interval())
		}
	})
}

func TestServiceKeepsItsRecordUnderAnotherName(t *testing.T) {
	serviceScenario(t, func(o *operator) {
		o.must("volume protect notes/notes --every 7m")
		delete(o.Objects, workloadsPath+"statefulsets/notes")
		o.addWorkload("statefulset", "diary", "", claimName)
		o.reinstall("n2", time.Minute)
		o.holds("data-notes-0=notes/notes stick=")
	})
}

func TestSplitKeepsTheHostFence(t *testing.T) {
	serviceScenario(t, func(o *operator) {
		o.addWorkload("statefulset", "notes", `"hostNetwork": true,`, claimName)
		o.addWorkload("deployment", "zigbee", "", "stick")
		o.hostNetwork = true
		o.service.Controller().SetHostFence("n2", nil)
		o.must("volume protect notes --copy-on n3 --auto-failover")
		o.warns("volume protect notes/zigbee", "without the fence of its whole host")
		o.must("volume protect notes/notes")
		if r := o.record(); !r.NeedsHostFence() {
			o.violate("the service has %+v", r.AutoFailover)
		}
	})
}

// addToRelease marks workloads as Helm does.
func (o *operator) addToRelease(release string, workloads ...string) {
	for _, workload := range workloads {
		var object map[string]any
		o.Objects[workloadsPath+workload].decode(&object)
		object["metadata"].(map[string]any)["annotations"] = map[string]string{"meta.helm.sh/release-name": release}
		o.Objects[workloadsPath+workload] = encode(object)
	}
}

func TestHelmReleaseIsOneService(t *testing.T) {
	install := func(o *operator) {
		o.addWorkload("deployment", "db", "", "rows")
		o.provision("rows", "n2")
		o.addWorkload("deployment", "search", "", "index")
		o.provision("index", "n4")
	}
	release := func(o *operator) {
		o.addToRelease("notes", "statefulsets/notes", "deployments/db", "deployments/search", "deployments/zigbee")
	}
	serviceScenario(t, func(o *operator) {
		install(o)
		release(o)
		o.warns("volume protect notes/notes", "notes, db of the Helm release notes stay together")
		o.must("volume protect notes/notes --copy-on n3")
		o.must("volume move notes/notes")
		o.holds("data-notes-0=notes/notes index= rows=notes/notes stick=")
	})
	serviceScenario(t, func(o *operator) { // What was protected by itself stays so.
		install(o)
		o.must("volume protect notes/notes")
		release(o)
		o.failOver()
		o.pass(time.Minute)
		o.must("volume protect notes/db")
		o.holds("data-notes-0=notes/notes index= rows=notes/db stick=")
	})
}

func TestIntervalIsAMinuteAndStays(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.usualInterval = true
		o.warns("volume protect notes", "it is copied every minute")
		for _, line := range []string{"volume protect notes", "volume copy notes --auto-failover", "volume copy notes --auto-failover=false"} {
			o.must(line)
			if r := o.record(); r.Interval() != time.Minute {
				o.violate("after %s the interval is %v", line, r.Interval())
			}
		}
	})
	volumeScenario(t, func(o *operator) {
		o.usualInterval = true
		o.addWorkload("statefulset", "notes", `"nodeName": "n2",`, claimName)
		o.must("volume protect notes")
		if r := o.record(); r.Interval() != time.Hour {
			o.violate("a pinned service has the interval %v", r.Interval())
		}
	})
}
