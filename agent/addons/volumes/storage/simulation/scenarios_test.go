package simulation

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// scenario runs a script on an application that runs on n2 and has a copy on n3.
func scenario(t *testing.T, script func(*operator)) {
	t.Helper()
	violation := simulate(t, 0, "", func(o *operator) {
		o.backUp()
		o.must("app install notes --on n2 --copy-on n3")
		o.must("app copy notes")
		script(o)
		o.checkDisks()
	})
	if violation != "" {
		t.Error(violation)
	}
}

func (o *operator) runs(version int, host string) {
	o.pass(time.Minute)
	if len(o.containers) != 1 || o.containers[0].Version != version || o.containers[0].Node != host || len(o.service.Problems()) > 0 {
		o.violate("version %d does not run on %s: %+v", version, host, o.service.Problems())
	}
}

func (o *operator) reports(code api.Code, advice string) {
	if p := o.service.Problems(); len(p) != 1 || p[0].Code != code || !strings.Contains(p[0].Do, advice) {
		o.violate("the status has %+v, and not %s with %s", p, code, advice)
	}
}

func (o *operator) refused(line, why string) {
	if _, err := o.types(line); err == nil || !strings.Contains(err.Error(), why) {
		o.violate("it is not refused with %q", why)
	}
}

func TestClusterRestoreLeavesApplicationsAsTheyAre(t *testing.T) {
	scenario(t, func(o *operator) {
		o.backUp()
		running := o.containers[0]
		o.restoreCluster(1)
		o.runs(1, "n2")
		if o.containers[0] != running {
			o.violate("an application that had not changed was restarted")
		}
		o.service.HoldData(o.t.Context(), []string{appName})(false)
		o.must("app move notes")
		o.version++
		o.must("app update notes")
		o.restoreCluster(1)
		o.runs(2, "n3")
		o.types("lost n3")
		o.runs(2, "n2")
		o.write()
		o.restoreCluster(0) // from before the install
		o.runs(2, "n2")
	})
}

// TestMemberForgesRecord: n3 has only the copy, and saves a newer record in which the application runs there.
func TestMemberForgesRecord(t *testing.T) {
	scenario(t, func(o *operator) {
		o.backUp()
		root := o.machine("n3").root
		state := steps.ReadState(root, appName)
		state.Revision.Epoch += 10
		forged := storage.SavedRecord{Record: o.record(), Stamp: plan.Stamp{Revision: state.Revision}}
		forged.Record.Primary, forged.Record.CopyTarget = forged.Record.CopyTarget, forged.Record.Primary
		var content bytes.Buffer
		packed := gzip.NewWriter(&content)
		err := errors.Join(json.NewEncoder(packed).Encode(forged), packed.Close())
		state.Content = content.Bytes()
		text, _ := json.Marshal(state)
		if err := errors.Join(err, os.WriteFile(steps.StatePath(root, appName), text, 0o600)); err != nil {
			t.Fatal(err)
		}
		if read, _ := storage.ReadRecord(root, appName); read == nil || read.Primary.Host != "n3" {
			t.Fatal("the forged record is invalid: this proves nothing")
		}
		o.restoreCluster(1)
		o.runs(1, "n2")
	})
}

func TestEmptiedDirectory(t *testing.T) {
	scenario(t, func(o *operator) {
		empty := func(host string) {
			for _, path := range o.machine(host).glob("data/*") {
				os.Remove(path)
			}
			o.written = ""
		}
		good := o.copies["n3/2"]
		empty("n2")
		before := maps.Clone(o.steps)
		time.Sleep(24 * time.Hour)
		o.pass(time.Second)
		o.reports(api.CodeAppData, "app restore notes`")
		if looks := o.steps[steps.Look] - before[steps.Look]; o.steps[steps.Keep] != before[steps.Keep] || looks > 20 {
			o.violate("it was copied, or %d looks have not backed off", looks)
		}
		o.write() // It begins anew, and that is copied.
		o.must("app copy notes")
		o.must("app restore notes")
		if o.runs(1, "n3"); !strings.HasPrefix(o.written, good) {
			o.violate("it has %q, and not %q", o.written, good)
		}

		os.WriteFile(o.machine("n3").path("data/film"), make([]byte, 2<<20), 0o600)
		o.must("app copy notes")
		os.Remove(o.machine("n3").path("data/film"))
		o.must("app copy notes")
		o.reports(api.CodeAppData, "--copy n2/2`")
		empty("n3")
		o.must("app copy notes --accept-empty")
		o.runs(1, "n3")
	})
}

func TestHostPathStaysBehind(t *testing.T) {
	scenario(t, func(o *operator) {
		o.hostPath = "/srv/notes"
		o.must("app update notes")
		if all, _ := o.states(); !slices.Equal(all[0].Uncopied, []string{"/srv/notes"}) {
			o.violate("the list has %+v", all)
		}
		o.refused("app move notes", "/srv/notes is in no copy")
		o.types("lost n2")
		o.pass(time.Minute)
		o.reports(api.CodeAppWaitsRestore, " --without-host-paths")
		o.must("app restore notes --without-host-paths")
		o.runs(1, "n3")
	})
}

func TestNoRoomBesideTheCopies(t *testing.T) {
	scenario(t, func(o *operator) {
		o.machine("n3").tight = true
		o.refused("app restore notes", " --in-place")
		o.types("lost n2")
		o.pass(time.Minute)
		o.reports(api.CodeAppWaitsRestore, " --in-place")
		o.must("app restore notes --in-place")
		o.runs(1, "n3")
	})
}

func TestDataThatWasPutAsideComesBack(t *testing.T) {
	scenario(t, func(o *operator) {
		late := o.written
		o.must("lost n2")
		o.set(o.machine("n2"), up)
		o.pass(time.Minute)
		o.reports(api.CodeAppData, "app restore notes --copy n2/aside-")
		p, _ := o.types("app restore notes --dry-run")
		for _, c := range p.Copies {
			if c.Aside {
				o.must("app restore notes --copy " + c.Name)
			}
		}
		if o.runs(1, "n2"); !strings.HasPrefix(o.written, late) {
			o.violate("it has %q, and not %q", o.written, late)
		}
	})
}

func TestUnchangedDataIsNoLoss(t *testing.T) {
	for _, hidden := range []bool{false, true} {
		scenario(t, func(o *operator) {
			o.copyNow()
			size := len(o.written)
			o.types("lost n2")
			o.pass(time.Minute)
			if hidden { // As after a write whose new times the power cut has lost, only the content differs from the copy.
				os.WriteFile(o.machine("n3").glob("copies/*/data/log")[0], []byte(strings.Repeat("-", size)), 0o600)
			}
			o.set(o.machine("n2"), up)
			if o.pass(time.Minute); len(o.machine("n2").glob("aside-*")) != 1 {
				o.violate("n2 has not put its data aside")
			}
			if hidden {
				o.reports(api.CodeAppData, "--accept-loss")
			} else {
				o.runs(1, "n3")
			}
		})
	}
}

func TestUnchangedDataWritesNothing(t *testing.T) {
	scenario(t, func(o *operator) {
		time.Sleep(2 * time.Hour)
		o.pass(time.Second)
		before, revision := maps.Clone(o.steps), o.counter
		time.Sleep(5 * time.Hour)
		o.pass(time.Second)
		for _, name := range readingSteps {
			before[name] = o.steps[name]
		}
		if !maps.Equal(before, o.steps) || revision != o.counter {
			o.violate("the steps went from %v to %v, with %d writes to the API", before, o.steps, o.counter-revision)
		}
	})
}

func TestDamagedCopyIsTakenOnlyByName(t *testing.T) {
	scenario(t, func(o *operator) {
		os.Remove(o.machine("n3").path("copies/2/data/schema"))
		o.refused("app restore notes", "changed outside relevo")
		if p, _ := o.types("app restore notes --dry-run"); len(p.Copies) != 2 || !p.Copies[0].Altered {
			o.violate("the plan lists %+v", p.Copies)
		}
		o.must("app restore notes --copy n3/2")
	})
}

func TestHostAwayDuringWork(t *testing.T) {
	scenario(t, func(o *operator) {
		o.set(o.machine("n2"), poweredOff)
		o.restoreCluster(0)
		o.pass(10 * time.Second)
		o.reports(api.CodeAppWaitsLost, "relevo lost n2")
		o.set(o.machine("n2"), left)
		o.reports(api.CodeAppWaitsLost, "let n2 join again")
	})
}

func TestSecondHostLeavesKubernetes(t *testing.T) {
	scenario(t, func(o *operator) {
		o.machine("n3").noNode = true
		o.types("lost n2") // before the next copy has noticed it
		o.heal()
		time.Sleep(2 * time.Hour)
		o.pass(time.Second)
		if r := o.record(); r.Primary.Host == "n3" || r.Copy == nil || r.Copy.Place.Host == "n3" {
			o.violate("it runs on %s, with the copy %+v", r.Primary.Host, r.Copy)
		}
	})
}

func TestChosenSecondHostIsRemoved(t *testing.T) {
	scenario(t, func(o *operator) {
		o.set(o.machine("n3"), left)
		if o.runs(1, "n2"); o.record().Copy.Place.Host == "n3" {
			o.violate("no other host has got a copy")
		}
	})
}

func TestRollbackWaitsForTheHostWithTheCopy(t *testing.T) {
	scenario(t, func(o *operator) {
		o.version = 3 // It does not start.
		o.types("app update notes")
		o.pass(13 * time.Second) // The copy is made, and the new version has not failed yet.
		o.set(o.machine("n3"), poweredOff)
		o.pass(6 * time.Minute)
		o.reports(api.CodeAppStuck, "switch n3 on")
		o.set(o.machine("n3"), up)
		o.pass(2 * time.Minute)
		if len(o.containers) != 1 || o.containers[0].Version != 1 {
			o.violate("the update is not rolled back")
		}
	})
}
