package simulation

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// fill gives a claim that is not protected some megabytes.
func (o *operator) fill(claim, host string, megabytes int) {
	os.WriteFile(o.machine(host).run+o.volumeOf(claim).Path()+"/film", bytes.Repeat([]byte("x"), megabytes<<20), 0o600)
}

func TestSpreadClaimsAreGathered(t *testing.T) {
	for flags, host := range map[string]string{"": "n4", " --on n2": "n2", " --on n3 --copy-on n2": "n3", " --copy-on n1": "n4"} {
		volumeScenario(t, func(o *operator) {
			o.provision("cache", "n3")
			o.provision("media", "n4")
			o.fill("cache", "n3", 1)
			o.fill("media", "n4", 2)
			p, _ := o.types("volume protect notes --dry-run" + flags)
			if p.Board != host || len(p.Moves) != 2 || len(p.Makes) != 3 {
				o.violate("the plan is %+v", p)
			}
			o.must("volume protect notes" + flags)
			o.runs(1, host)
			o.lists(fmt.Sprintf("cache %s true; data-notes-0 %[1]s true; media %[1]s true", host))
			if second := o.record().CopyTarget.Host; second != p.CopyBoard {
				o.violate("with%s the copies go to %s, and the plan said %s", flags, second, p.CopyBoard)
			}
			o.settle()
		})
	}
}

func TestReplicaOnAnotherHost(t *testing.T) {
	for command, want := range map[string]string{
		"volume protect notes":                        "data-notes-0 n4 true; data-notes-1 n4 true",
		"volume move notes --to n4":                   "data-notes-0 n4 true; data-notes-1 n4 true",
		"volume protect notes --exclude data-notes-1": "data-notes-0 n2 true; data-notes-1 n4 false",
	} {
		volumeScenario(t, func(o *operator) {
			o.must("volume protect notes")
			o.provision("data-notes-1", "n4")
			o.pass(time.Minute)
			o.reports(api.CodeVolumeExposed, "unprotect")
			o.must(command)
			o.runs(1, strings.Fields(want)[1])
			o.lists(want)
		})
	}
}

func TestAdviceEndsOnceItIsFollowed(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes")
		o.provision("data-notes-1", "n4")
		o.pass(time.Minute)
		o.machine("n4").noDevice = true // So the move lasts.
		o.types("volume protect notes")
		if o.pass(time.Minute); o.record().Work == nil || len(o.service.Problems()) > 0 {
			o.violate("during %+v the status has %+v", o.record().Work, o.service.Problems())
		}
		o.machine("n4").noDevice = false
		o.pass(time.Minute)
		o.runs(1, "n4")
	})
}

func TestExcludedClaimIsHandedBack(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.provision("films", "n2")
		before := o.volumeOf("films")
		o.must("volume protect notes --copy-on n3")
		o.must("volume protect notes --exclude film*")
		o.lists("data-notes-0 n2 true; films n2 false")
		if now := o.volumeOf("films"); !storage.EqualJSON(now.Template(), before.Template()) {
			o.violate("the volume is %+v", now)
		}
		o.refused("volume protect notes --include films", "excluded by the pattern film*")
		o.must("volume protect notes --include film*")
		o.lists("data-notes-0 n2 true; films n2 true")
	})
}

func TestPodThatSharesAnExcludedClaimStays(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.provision("films", "n2")
		o.alsoMounts = "films"
		o.warns("volume protect notes --exclude films", "cannot start on another host")
		o.must("volume protect notes --exclude films")
		o.refused("volume move notes", "also mounts the claim films")
		o.types("lost n2")
		o.pass(time.Minute)
		o.reports(api.CodeAppWaitsRestore, "--without-host-paths")
		o.set(o.machine("n2"), up)
		o.runs(1, "n2")
	})
}

func TestLinkIsNeverACopy(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.copyNow()
		dir := o.machine("n2").path("data/" + claimName)
		os.Rename(dir, o.machine("n2").path("elsewhere"))
		os.Symlink("../elsewhere", dir)
		o.types("volume copy notes")
		o.pass(time.Minute)
		o.reports(api.CodeAppData, "volume restore notes`")
		o.lists("data-notes-0 n2 false")
		o.must("volume restore notes")
		o.runs(1, "n3")
		o.settle()
	})
}

func TestCancelMovesBack(t *testing.T) {
	script := func(move, cancel string) func(*operator) {
		return func(o *operator) {
			if o.isNamespace() {
				o.must("volume protect notes --copy-on n3")
			} else {
				o.warns(move, "/dev/ttyUSB0")
			}
			o.machine("n3").noDevice = true
			o.types(move)
			o.pass(time.Minute)
			o.types(cancel)
			o.runs(1, "n2")

			o.types(move)
			o.pass(20 * time.Minute)
			if failed := o.record().Failed; failed == nil || !failed.Switched {
				o.violate("the outcome is %+v", failed)
			}
			o.machine("n3").noDevice = false
			o.pass(2 * time.Minute)
			if all, _ := o.states(); all[0].Failed != nil || all[0].State != api.AppRunning {
				o.violate("it runs, and the list has %+v", all[0])
			}
		}
	}
	scenario(t, script("app move notes", "app stop notes"))
	volumeScenario(t, script("volume move notes", "volume cancel notes"))
}

func TestMoveFromADeadKubelet(t *testing.T) {
	script := func(o *operator) {
		if o.isNamespace() {
			o.must("volume protect notes --copy-on n3")
		}
		o.machine("n2").deadKubelet = true
		o.must("app move notes")
		o.runs(1, "n3")
	}
	scenario(t, script)
	volumeScenario(t, script)
}

func TestContentIsComparedAfterABootOrMount(t *testing.T) {
	scenario(t, func(o *operator) {
		time.Sleep(2 * time.Hour)
		o.pass(time.Second)
		for _, count := range []*int{&o.machine("n2").boots, &o.machine("n2").mounts} {
			before := o.steps[steps.Give]
			*count++
			time.Sleep(5 * time.Hour)
			if o.pass(time.Second); o.steps[steps.Give] != before+1 {
				o.violate("%d transfers, want 1", o.steps[steps.Give]-before)
			}
		}
	})
}
