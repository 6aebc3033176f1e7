package simulation

import (
	"fmt"
	"iter"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/scratch"
)

// useNamespace turns the world into one with a StatefulSet that runs on n2.
func (o *operator) useNamespace() {
	o.name = api.NamespaceApp("notes")
	for _, h := range o.machines {
		h.app = o.name
	}
	o.provision(claimName, "n2")
	o.pass(10 * time.Second)
	o.write()
}

func volumeScenario(t *testing.T, script func(*operator)) {
	t.Helper()
	violation := simulate(t, 0, "", func(o *operator) {
		o.useNamespace()
		script(o)
		o.checkDisks()
	})
	if violation != "" {
		t.Error(violation)
	}
}

// restarts checks that a new pod finds the data on a host.
func (o *operator) restarts(host string) {
	o.Pod.Deleting = true
	o.runs(1, host)
	o.write()
}

func (o *operator) warns(command, text string) {
	if p, _ := o.types(command + " --dry-run"); !strings.Contains(strings.Join(p.Warnings, "\n"), text) {
		o.violate("the plan warns %q, and not %q", p.Warnings, text)
	}
}

// lists checks `relevo volume`.
func (o *operator) lists(want string) {
	all, err := o.volumes().List(o.t.Context(), true, 0)
	var rows []string
	for _, v := range all.Volumes {
		rows = append(rows, fmt.Sprint(v.Claim, " ", v.Host, " ", v.Protected))
		if v.Bytes == nil {
			o.violate("%s has no size", v.Claim)
		}
	}
	if got := strings.Join(rows, "; "); got != want {
		o.violate("the volumes are %q (%v), want %q", got, err, want)
	}
}

func TestCopyOnRemovedHostIsNone(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.runs(1, "n2")
		for _, h := range o.machines {
			h.noNode = h.name != "n2"
		}
		o.set(o.machine("n3"), left)
		o.pass(time.Minute)
		o.lists("data-notes-0 n2 false")
		o.reports(api.CodeAppCopy, "`sudo relevo volume copy notes`")
	})
}

func TestProtectMoveLoseUnprotect(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		original, running := o.volumeOf(claimName), o.containers[0]
		o.reports(api.CodeVolumeUnprotected, "`sudo relevo workloads protect --all`")
		o.lists("data-notes-0 n2 false")
		o.refused("volume move notes", "is not protected")
		o.must("volume protect notes --copy-on n3")
		o.runs(1, "n2")
		o.lists("data-notes-0 n2 true")
		o.must("volume unprotect notes")
		o.runs(1, "n2")
		if now := o.volumeOf(claimName); !storage.EqualJSON(now.Template(), original.Template()) || o.containers[0] != running {
			o.violate("the pod was restarted, or the volume is %+v in place of %+v", now, original)
		}
		o.must("volume protect notes --copy-on n3")
		o.refused("app remove ns.notes", "only the volumes")
		o.must("volume move notes")
		o.runs(1, "n3")
		o.copyNow()
		os.WriteFile(o.machine("n3").path("data/"+claimName+"/late"), nil, 0o600)
		o.set(o.machine("n3"), poweredOff)
		o.pass(10 * time.Minute)
		o.reports(api.CodeAppWaitsLost, "relevo lost n3")
		o.types("lost n3")
		o.runs(1, "n2")
		o.set(o.machine("n3"), up)
		o.pass(time.Minute)
		o.reports(api.CodeAppData, "--accept-loss")
		o.must("volume copy notes --accept-loss")
		o.must("volume move notes --to n4")
		o.must("volume unprotect notes --purge")
		o.restarts("n4")
		if now := o.volumeOf(claimName); now.Path() != original.Path() || now.Spec.ReclaimPolicy != "Delete" || len(o.machine("n2").glob("*")) > 0 {
			o.violate("the volume is %+v, and n2 has %q", now, o.machine("n2").glob("*"))
		}
	})
}

func TestProtectRefuses(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.refused("volume protect other", "has no claim")
		o.nodeSelector = `"kubernetes.io/hostname": "n2"`
		o.refused("volume protect notes --auto-failover", "pinned by its nodeSelector kubernetes.io/hostname=n2")
		o.nodeSelector = ""
		o.provision("far", "n4")
		o.refused("volume protect notes --exclude near", "no local claim matches")
		o.refused("volume protect notes --exclude *", "not excluded")
		o.must("volume unprotect notes") // accepts the risk
		o.runs(1, "n2")
	})
}

func TestPolicyRefusesTheNewVolume(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.refusesVolumes = true
		o.types("volume protect notes")
		o.pass(time.Minute)
		o.reports(api.CodeVolumeExposed, "unprotect")
		o.lists("data-notes-0 n2 false")
		o.must("volume unprotect notes")
		o.restarts("n2")
	})
}

func TestProtectedNamespaceFollowsItsClaims(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.provision("new", "n2")
		os.WriteFile(o.machine("n2").run+o.volumeOf("new").Path()+"/log", []byte("new"), 0o600)
		o.runs(1, "n2")
		o.lists("data-notes-0 n2 true; new n2 true")

		o.provision("far", "n4")
		o.pass(time.Minute)
		o.reports(api.CodeVolumeExposed, "unprotect")
		o.warns("volume move notes", "the claim far is not protected")
		o.set(o.machine("n2"), cutOff)
		o.pass(10 * time.Minute)
		if p := o.service.Problems(); len(p) != 2 || !strings.Contains(p[1].Why, "spread over hosts") {
			o.violate("while its host is away, the status has %+v", p)
		}
		o.set(o.machine("n2"), up)
		o.deleteClaim("far")
		o.must("volume move notes")

		name := o.volumeOf("new").Metadata.Name
		o.deleteClaim("new")
		o.runs(1, "n3")
		var released claims.Volume
		o.Objects[volumesPath+"/"+name].decode(&released)
		if released.Spec.ReclaimPolicy != claims.Retain || released.Path() != storageDir+name || readLog(o.machine("n3").run+released.Path()) != "new" {
			o.violate("the volume of a deleted claim is %+v", released)
		}

		o.provision("newer", "n3")
		o.runs(1, "n3")
		o.warns("volume restore notes --copy n3/1", "after that data was copied: newer;")
		o.must("volume restore notes --copy n3/1")
		o.lists("data-notes-0 n3 true; newer n3 true")
	})
}

func TestDeletedNamespaceComesBackFromItsCopy(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.copyNow()
		before := o.written
		o.Pod.Deleting = true
		o.deleteClaim(claimName)
		o.pass(2 * time.Hour)
		o.refused("volume restore notes", "create its workloads again")
		o.written = ""
		o.provision(claimName, "n4")
		o.pass(time.Minute)
		o.lists("data-notes-0 n4 true")
		o.warns("volume restore notes", "--copy n3/2 is from before")
		o.must("volume restore notes --copy n3/2")
		o.runs(1, "n3")
		if !strings.HasPrefix(o.written, before) {
			o.violate("the log is %q, and was %q", o.written, before)
		}
	})
}

func TestDeletedRecordAndLabelComeBack(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes")
		delete(o.Objects, o.names().Record)
		o.failOver()
		o.runs(1, "n2")
		o.lists("data-notes-0 n2 true")
		clear(o.Labelled)
		o.Pod.Deleting = true
		o.pass(3 * time.Minute)
		o.runs(1, "n2")
	})
}

func TestClusterRestoreFindsTheVolumes(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.backUp()
		o.must("volume protect notes --copy-on n3")
		o.backUp()
		for _, command := range []string{"volume move notes", "volume unprotect notes"} {
			o.must(command)
			for backup := range o.backups {
				o.restoreCluster(backup)
				o.runs(1, "n3")
				o.restarts("n3")
			}
		}
	})
}

// cutPower cuts the power of all hosts before the nth write or root step of a command. It reports whether there was one.
func (o *operator) cutPower(command string, n int) bool {
	if !strings.Contains(command, " protect") {
		o.must("volume protect notes --copy-on n3")
	}
	o.cutAt = n
	o.types(command)
	for seconds := 0; !o.isCut && seconds < 40; seconds++ {
		o.pass(time.Second)
	}
	o.endTerm()
	o.kill(func(*container) bool { return true })
	o.cutAt = 0
	o.pass(10 * time.Second)
	// Even without relevo, a volume that exists leads to the data, unless a move has stopped the pod.
	if len(o.containers) == 0 && o.volumeOf(claimName).Path() != "" && !strings.Contains(command, "move") {
		o.violate("UNBOUND: the pod does not find its data")
	}
	o.write()
	o.beginTerm(o.machines[2])
	o.heal()
	o.restarts(o.Pod.Node)
	o.checkDisks()
	return o.isCut
}

func cutEverywhere(t *testing.T, command, fault string) (violation string) {
	n := 1
	for cut := true; cut && violation == ""; n++ {
		violation = simulate(t, 0, fault, func(o *operator) {
			o.useNamespace()
			cut = o.cutPower(command, n)
		})
	}
	if violation == "" && n < 10 {
		t.Errorf("%s was cut in only %d places", command, n)
	}
	return violation
}

func TestPowerCutInEachStep(t *testing.T) {
	for _, command := range []string{"volume protect notes", "volume move notes", "volume unprotect notes"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			if violation := cutEverywhere(t, command, ""); violation != "" {
				t.Error(violation)
			}
		})
	}
}

func TestPowerCutsFindFaults(t *testing.T) {
	for fault, want := range map[string]string{noRetain: "^DELETABLE", noLink: "^UNBOUND"} {
		if got := cutEverywhere(t, "volume protect notes", fault); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%s: found %q", fault, got)
		}
	}
}

// TestVolumeSequences is [TestSequences] for a protected namespace.
func TestVolumeSequences(t *testing.T) { playVolumeSequences(t, scratch.Seeds(10)) }

// TestFoundVolumeSeeds: in these a host is lost again after it has put data aside.
func TestFoundVolumeSeeds(t *testing.T) { playVolumeSequences(t, slices.Values([]uint64{1021, 1048})) }

func playVolumeSequences(t *testing.T, seeds iter.Seq[uint64]) {
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			violation := simulate(t, seed, "", func(o *operator) {
				o.useNamespace()
				randomSequence(o)
			})
			if violation != "" {
				t.Error(violation)
			}
		})
	}
}
