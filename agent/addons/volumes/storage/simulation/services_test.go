package simulation

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/scratch"
)

// addWorkload adds a workload without pods to the namespace. spec has further fields of its pod template.
func (o *operator) addWorkload(kind, name, spec string, claims ...string) {
	var volumes []string
	for _, claim := range claims {
		volumes = append(volumes, fmt.Sprintf(`{"persistentVolumeClaim": {"claimName": %q}}`, claim))
	}
	o.Objects[workloadsPath+kind+"s/"+name] = object(`{"metadata": {"name": %q}, "spec": {"template": {"spec": {%s "volumes": [%s]}}}}`,
		name, spec, strings.Join(volumes, ","))
}

// useServices makes the pod the service notes/notes, beside notes/zigbee, which is pinned to n2.
func (o *operator) useServices() {
	o.useNamespace()
	o.name = api.ServiceApp("notes", "notes")
	for _, h := range o.machines {
		h.app = o.name
	}
	o.addWorkload("statefulset", "notes", "", claimName)
	o.addWorkload("deployment", "zigbee", `"nodeName": "n2",`, "stick")
	o.provision("stick", "n2")
}

func serviceScenario(t *testing.T, script func(*operator)) {
	t.Helper()
	violation := simulate(t, 0, "", func(o *operator) {
		o.useServices()
		script(o)
		o.checkDisks()
	})
	if violation != "" {
		t.Error(violation)
	}
}

// holds checks which record has each claim.
func (o *operator) holds(want string) {
	all, err := o.volumes().List(o.t.Context(), false, 0)
	var rows []string
	for _, v := range all.Volumes {
		rows = append(rows, v.Claim+"="+api.AppPath(v.App))
	}
	if got := strings.Join(rows, " "); got != want {
		o.violate("the claims are in %q (%v), want %q", got, err, want)
	}
}

// startsOn checks that the pod runs on a host, whatever the status says of its neighbours.
func (o *operator) startsOn(host string) {
	if o.pass(time.Minute); len(o.containers) != 1 || o.containers[0].Node != host {
		o.violate("NO POD on %s: %+v", host, o.service.Problems())
	}
}

// keepsNeighbour checks that a command leaves the latest write of zigbee in place.
func (o *operator) keepsNeighbour(command string) {
	dir := o.machine("n2").run + o.volumeOf("stick").Path()
	os.WriteFile(dir+"/log", []byte(command), 0o600)
	o.must(command)
	if readLog(dir) != command || len(o.machine(o.record().Primary.Host).glob("data/stick")) > 0 {
		o.violate("the neighbour's data was rolled back, or taken along")
	}
}

func TestServicesAreIndependent(t *testing.T) {
	serviceScenario(t, func(o *operator) {
		o.refused("volume protect notes/other", "has no claim")
		o.must("volume protect notes/notes --copy-on n3")
		o.reports(api.CodeVolumeUnprotected, "unprotect notes --keep-services`")
		o.must("volume protect notes/zigbee --copy-on n3")
		o.refused("volume move notes/zigbee", "pinned")
		o.refused("volume move notes", "one by one")
		o.keepsNeighbour("volume restore notes/notes")
		o.runs(1, "n3")
		o.must("volume move notes/notes --to n2")
		o.types("lost n2")
		o.startsOn("n3")
	})
}

func TestServiceFollowsItsClaims(t *testing.T) {
	serviceScenario(t, func(o *operator) {
		o.must("volume protect notes/notes")
		o.addWorkload("statefulset", "notes", "", claimName, "index")
		o.provision("index", "n2")
		o.must("volume protect notes")
		o.holds("data-notes-0=notes/notes index=notes/notes stick=notes")
		o.must("volume protect notes/zigbee")
		o.alsoMounts = "stick"
		o.pass(2 * time.Minute)
		o.refused("volume move notes/notes", "stays on its host with the service notes/zigbee")
		if p := o.service.Problems(); len(p) != 1 || !strings.Contains(p[0].Why, "`sudo relevo volume unprotect notes/notes`") {
			o.violate("the status has %+v", p)
		}
		o.must("volume unprotect notes/notes")
		o.runs(1, "n2")
		o.holds("data-notes-0=notes/zigbee index=notes/zigbee stick=notes/zigbee")
		o.must("volume unprotect notes/zigbee")
		o.restarts("n2")
		o.holds("data-notes-0= index= stick=") // The namespace does not take what was unprotected on purpose.
	})
}

func TestSplitKeepsDataSettingsAndCopies(t *testing.T) {
	serviceScenario(t, func(o *operator) {
		early := o.written
		o.fill(claimName, "n2", 2) // So the namespace shrinks.
		o.must("volume protect notes --copy-on n3 --every 7m")
		o.refused("volume move notes", "pinned")
		o.refused("volume move notes/notes", "`sudo relevo volume protect notes/notes`")
		before := o.containers[0]
		o.must("volume protect notes/notes")
		o.runs(1, "n2")
		o.holds("data-notes-0=notes/notes stick=notes")
		if r := o.record(); o.violation == "" && (r.Interval() != 7*time.Minute || r.Copy.Place.Host != "n3" || o.containers[0] == before) {
			o.violate("the pod was not restarted, or the record is %+v", r)
		}
		o.refused("volume restore notes/notes --copy n3/namespace-2", "no reachable host has the copy")
		o.keepsNeighbour("volume restore notes/notes --copy n3/namespace-1")
		o.runs(1, "n3")
		if !strings.HasPrefix(o.written, early) || len(strings.Fields(o.written)) != 2 {
			o.violate("the log is %q, and was %q", o.written, early)
		}
	})
}

func TestSplitServiceFailsOverByItself(t *testing.T) {
	serviceScenario(t, func(o *operator) {
		o.addWorkload("deployment", "zigbee", "", "stick")
		o.must("volume protect notes --copy-on n3 --auto-failover")
		o.types("volume protect notes/zigbee")
		o.must("volume protect notes/notes")
		o.runs(1, "n2")
		o.holds("data-notes-0=notes/notes stick=notes/zigbee")
		o.set(o.machine("n2"), poweredOff)
		o.pass(time.Minute)
		o.startsOn("n3")
	})
}

// restoresAcrossSplit restores backups from before and after a split, while a later record knows where the data is.
func restoresAcrossSplit(o *operator) {
	o.backUp()
	o.must("volume protect notes --copy-on n3")
	o.backUp()
	o.must("volume protect notes/notes")
	o.backUp()
	for _, command := range []string{"volume move notes/notes", "volume unprotect notes/notes", "volume unprotect notes"} {
		o.must(command)
		for backup := range o.backups {
			o.restoreCluster(backup)
			o.startsOn("n3")
			o.write()
		}
	}
}

func TestClusterRestoreAcrossASplit(t *testing.T) { serviceScenario(t, restoresAcrossSplit) }

func TestClusterRestoreNeedsTheNeighbours(t *testing.T) {
	violation := simulate(t, 0, noNeighbours, func(o *operator) {
		o.useServices()
		restoresAcrossSplit(o)
	})
	if !strings.HasPrefix(violation, "NO POD") {
		t.Errorf("%s: found %q", noNeighbours, violation)
	}
}

// TestPowerCutInASplit cuts the power before a write or root step. With enough seeds it tries each.
func TestPowerCutInASplit(t *testing.T) {
	for seed := range scratch.Seeds(6) {
		serviceScenario(t, func(o *operator) {
			o.must("volume protect notes --copy-on n3")
			o.cutAt = 3 + int(seed*11%60)
			o.types("volume protect notes/notes")
			o.passThroughPowerCut()
			o.write()
			o.beginTerm(o.machines[2])
			o.pass(2 * time.Minute)
			o.restarts("n2")
			o.holds("data-notes-0=notes/notes stick=notes")
			o.lists("data-notes-0 n2 true; stick n2 true")
		})
	}
}

func TestHostLostInASplit(t *testing.T) {
	begin := func(o *operator, until func() bool) {
		o.addWorkload("deployment", "zigbee", "", "stick")
		o.must("volume protect notes --copy-on n3")
		o.types("volume copy notes")
		o.pass(10 * time.Second)
		o.types("volume protect notes/notes")
		for n := 0; n < 300 && !until(); n++ {
			o.passBriefly(100 * time.Millisecond)
		}
		o.types("lost n2")
		o.pass(2 * time.Minute)
	}
	serviceScenario(t, func(o *operator) {
		begin(o, func() bool { return true })
		o.startsOn("n3")
	})
	serviceScenario(t, func(o *operator) {
		begin(o, func() bool { return !o.volumeOf(claimName).IsProtected() })
		o.set(o.machine("n2"), up)
		o.pass(2 * time.Minute)
		o.startsOn("n2")
		o.holds("data-notes-0=notes/notes stick=notes")
	})
	serviceScenario(t, func(o *operator) {
		begin(o, func() bool { return len(o.record().Claims) > 0 })
		o.must("volume restore notes/notes --copy n3/namespace-1")
		o.startsOn("n3")
	})
}

// passThroughPowerCut lets the work run until the power is cut at cutAt, and leaves the cluster without a master.
func (o *operator) passThroughPowerCut() {
	for seconds := 0; !o.isCut && seconds < 40; seconds++ {
		o.pass(time.Second)
	}
	o.endTerm()
	o.kill(func(*container) bool { return true })
	o.cutAt = 0
	o.pass(10 * time.Second)
}
