package simulation

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/scratch"
)

// noteRecall makes the earlier data that a host has put in place the own data of the present claims.
func (w *world) noteRecall(h *machine, recalled []steps.Claim) {
	for _, claim := range recalled {
		dir := h.path("data/" + claim.Name)
		os.WriteFile(dir+"/owner", []byte(w.volumeOf(claim.Name).Metadata.Name), 0o600)
		if claim.Name == claimName {
			w.activated[h.name] = readLog(dir)
		}
	}
}

// awaitsRebind reports whether the pod still starts on the directory of its new claim, which a recall is taking in.
func (w *world) awaitsRebind() bool {
	work := w.record().Work
	return work != nil && len(work.Recalls) > 0 && !w.volumeOf(claimName).IsProtected()
}

// reinstall replaces the pod's claim by one on a host, writes to that, and returns what the deleted one had.
func (o *operator) reinstall(host string, gap time.Duration) (earlier string) {
	o.write()
	earlier = o.written
	o.uninstall()
	o.pass(gap)
	o.install(host)
	o.pass(time.Minute)
	o.write()
	return earlier
}

// recalls follows the advice, and checks that the pod then runs on a host, with its earlier data.
func (o *operator) recalls(earlier, host string) {
	command := "volume restore " + api.AppPath(o.name) + " --copy earlier"
	if p := o.problem(api.CodeVolumeReplaced); !strings.Contains(p.Do, "`sudo relevo "+command+"`") {
		o.violate("the advice is %q", p.Do)
	}
	o.must(command)
	o.startsOn(host)
	if !strings.HasPrefix(o.written, earlier) {
		o.violate("the log is %q, and was %q", o.written, earlier)
	}
	for _, p := range o.service.Problems() {
		if p.Code != api.CodeVolumeUnprotected && p.Code != api.CodeAppMoved {
			o.violate("the status still has %+v", p)
		}
	}
}

func TestEarlierDataComesBack(t *testing.T) {
	for _, kind := range []string{"notes", "notes/notes"} {
		for _, host := range []string{"n2", "n3", "n4"} { // n3 has the copies.
			for _, gap := range []time.Duration{0, time.Minute} {
				t.Run(fmt.Sprint(kind, " on ", host, " after ", gap), func(t *testing.T) {
					t.Parallel()
					run := map[string]func(*testing.T, func(*operator)){"notes": volumeScenario, "notes/notes": serviceScenario}[kind]
					run(t, func(o *operator) {
						o.must("volume protect " + kind + " --copy-on n3 --every 7m")
						o.recalls(o.reinstall(host, gap), host)
						if r := o.record(); r.Interval() != 7*time.Minute || r.Copy == nil {
							o.violate("the record is %+v", r)
						}
						o.refused("volume restore "+kind+" --copy earlier", "no claim of")
						// What has come back can be deleted again, and a second empty start does not hide it.
						earlier := o.reinstall("n2", gap)
						o.reinstall("n4", gap)
						o.recalls(earlier, "n4")
					})
				})
			}
		}
	}
}

// TestEarlierDataJoinsItsNeighbour: the new claim cannot join by itself, since the record is on another host.
func TestEarlierDataJoinsItsNeighbour(t *testing.T) {
	for _, c := range []struct{ movedTo, pin, want string }{{"", "", "n2"}, {"n3", "", "n3"}, {"", "n4", "n4"}} {
		volumeScenario(t, func(o *operator) {
			o.provision("db", "n2")
			o.must("volume protect notes --copy-on n3")
			earlier := o.reinstall("n4", time.Minute)
			o.reports(api.CodeVolumeReplaced, "accept-loss notes`")
			if c.movedTo != "" {
				o.must("volume move notes --to " + c.movedTo)
			}
			if c.pin != "" {
				o.nodeSelector = `"kubernetes.io/hostname": "n4"`
			}
			os.WriteFile(o.machine(o.record().Primary.Host).path("data/db/late"), nil, 0o600)
			o.recalls(earlier, c.want)
			o.lists(fmt.Sprintf("data-notes-0 %s true; db %[1]s true", c.want))
			if len(o.machine(c.want).glob("data/db/late")) == 0 {
				o.violate("the neighbour was rolled back")
			}
		})
	}
}

func TestNewStartIsAccepted(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.fill(claimName, "n2", 2) // So the data shrinks, which must not be a second warning.
		o.must("volume protect notes --copy-on n3")
		o.reinstall("n2", time.Minute)
		o.reports(api.CodeVolumeReplaced, "accept-loss")
		o.warns("volume unprotect notes", "without its earlier data")
		o.backUp()
		o.must("workloads accept-loss notes")
		o.runs(1, "n2")
		o.restoreCluster(0)
		o.runs(1, "n2")
		o.recalls(o.reinstall("n2", time.Minute), "n2") // The accepted data is the earlier one now.
	})
}

func TestNewStartIsAcceptedDuringItsFirstCopy(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.uninstall()
		o.pass(time.Minute)
		o.install("n2")
		for n := 0; n < 6000 && len(o.service.Problems()) == 0; n++ {
			o.passBriefly(5 * time.Millisecond)
		}
		if o.record().Work == nil {
			o.violate("the new claim has joined already")
		}
		o.must("workloads accept-loss notes")
		o.runs(1, "n2")
	})
}

func TestDeletingTheReleasedVolumeEndsTheWarning(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		released := o.volumeOf(claimName).Metadata.Name
		o.reinstall("n2", time.Minute)
		delete(o.Objects, volumesPath+"/"+released)
		o.deleteClaim("none") // wakes the master
		o.runs(1, "n2")
	})
}

// losesEarlierHost has the host with the earlier data die, after frequent copies that would have thinned the last one out.
func losesEarlierHost(o *operator) {
	o.useNamespace()
	o.provision("db", "n2")
	o.must("volume protect notes --copy-on n3 --auto-failover")
	for range 3 {
		o.write()
		o.pass(2 * time.Minute)
	}
	earlier := o.written
	o.reinstall("n2", time.Minute)
	for range 4 {
		o.write()
		o.pass(11 * time.Minute)
	}
	o.set(o.machine("n2"), poweredOff)
	o.pass(3 * time.Minute)
	o.startsOn("n3")
	if p := o.problem(api.CodeVolumeReplaced); !strings.Contains(p.Why, "only a copy") {
		o.violate("the status says %q", p.Why)
	}
	o.warns("volume restore notes --copy earlier", "all its claims go back to n3/")
	o.must("volume restore notes --copy earlier")
	o.startsOn("n3")
	if r := o.record(); !strings.HasPrefix(o.written, earlier) || len(r.EarlierData()) > 0 {
		o.violate("OLD COPY: the log is %q, and was %q", o.written, earlier)
	}
}

func TestEarlierDataOutlivesItsHost(t *testing.T) {
	if violation := simulate(t, 0, "", losesEarlierHost); violation != "" {
		t.Error(violation)
	}
}

// TestPowerCutInARecall cuts the power before a write or root step. With enough seeds it tries each.
func TestPowerCutInARecall(t *testing.T) {
	for seed := range scratch.Seeds(8) {
		volumeScenario(t, func(o *operator) {
			o.provision("db", "n2")
			o.must("volume protect notes --copy-on n3")
			earlier := o.reinstall([]string{"n2", "n4"}[seed%2], time.Minute)
			o.cutAt = 2 + int(seed/2*3%20)
			o.types("volume restore notes --copy earlier")
			o.passThroughPowerCut()
			o.beginTerm(o.machines[2])
			o.pass(2 * time.Minute)
			o.runs(1, "n2")
			if !strings.HasPrefix(o.written, earlier) {
				o.violate("the log is %q, and was %q", o.written, earlier)
			}
		})
	}
}
