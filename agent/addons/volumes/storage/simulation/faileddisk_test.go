package simulation

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
)

// failDisk makes the disk of a host hang, and has its agent report that.
func (o *operator) failDisk(host string) {
	o.tell("the disk of %s fails", host)
	o.machine(host).diskHangs = true
	o.machine(host).tags = map[string]string{cluster.TagDiskFailed: "1"}
}

func TestPrimaryWithFailedDisk(t *testing.T) {
	script := func(o *operator) {
		if o.isNamespace() {
			o.must("volume protect notes --copy-on n3")
		}
		o.failDisk("n2")
		for _, verb := range []string{"move", "copy", "restore"} {
			o.refused("app "+verb+" notes", "the disk of n2 has failed")
		}
		o.pass(10 * time.Minute)
		o.reports(api.CodeAppData, "type `sudo relevo lost n2`, which starts it on n3")
		o.types("lost n2")
		o.runs(1, "n3")
	}
	scenario(t, script)
	volumeScenario(t, script)
}

func TestCopyTargetWithFailedDiskIsReplaced(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes")
		failed := o.record().CopyTarget.Host
		o.failDisk(failed)
		o.runs(1, "n2")
		if o.record().Copy.Place.Host == failed {
			o.violate("no other host has got a copy")
		}
		o.refused("volume move notes --to "+failed, "its disk has failed")
		o.must("volume move notes")
		o.must("volume unprotect notes --purge")
	})
}

func TestNamedCopyTargetWithFailedDisk(t *testing.T) {
	scenario(t, func(o *operator) {
		o.failDisk("n3")
		o.pass(time.Minute)
		o.reports(api.CodeAppCopy, "--copy-on HOST")
		o.refused("app restore notes", "which has the newest copy, has failed")

		o.machine("n3").diskHangs = false
		o.machine("n3").tags = nil
		o.runs(1, "n2")

		o.failDisk("n3")
		o.must("app copy notes --copy-on n4")
		o.runs(1, "n2")
	})
}

func TestDiskFailsDuringMove(t *testing.T) {
	scenario(t, func(o *operator) {
		o.types("app move notes --to n4")
		o.machine("n4").diskHangs = true
		o.pass(time.Minute)
		o.failDisk("n4")
		o.runs(1, "n2")
		if failed := o.record().Failed; failed == nil || !strings.Contains(failed.Why, "n4: its disk has failed") {
			o.violate("the move has ended with %+v", failed)
		}
	})
}

func TestLostWithFailedDiskStaysOn(t *testing.T) {
	script := func(o *operator) {
		if o.isNamespace() {
			o.must("volume protect notes --copy-on n3")
		}
		lost := func(wantMoves int, wantErr bool) {
			if begun, err := o.service.LeaveFailedDisk(o.t.Context(), "n2"); len(begun) != wantMoves || (err != nil) != wantErr {
				o.violate("lost moves %q: %v", begun, err)
			}
		}
		lost(0, false)
		o.failDisk("n2")
		o.set(o.machine("n3"), cutOff)
		lost(0, true)
		o.set(o.machine("n3"), up)
		if !o.isNamespace() {
			os.Remove(o.machine("n3").run + device)
			lost(0, true)
			o.machine("n3").putFile(device)
		}
		lost(1, false)
		o.servesOn("n3")
	}
	scenario(t, script)
	volumeScenario(t, script)
}

// staysOnFailedDisk checks that `relevo lost n2` begins nothing, and how its advice ends.
func (o *operator) staysOnFailedDisk(advice string) {
	o.failDisk("n2")
	begun, err := o.service.LeaveFailedDisk(o.t.Context(), "n2")
	if len(begun) > 0 || err == nil || !strings.HasSuffix(err.Error(), advice) {
		o.violate("lost moves %q: %v", begun, err)
	}
}

func TestAdviceAfterRefusedLostWorks(t *testing.T) {
	scenario(t, func(o *operator) {
		os.Remove(o.machine("n3").run + device)
		o.staysOnFailedDisk("with n2 off, and then `sudo relevo app restore notes`")
		o.types("lost n2")
		o.pass(time.Minute)
		o.types("app restore notes")
		o.servesOn("n4") // It has the device.
	})
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.nodeSelector = `"kubernetes.io/hostname": "n2"`
		o.staysOnFailedDisk("fix that, and type `sudo relevo lost n2` again")
		o.nodeSelector = ""
		o.service.LeaveFailedDisk(o.t.Context(), "n2")
		o.servesOn("n3")
	})
}

// loseDataDisk leaves a link that leads nowhere in place of a host's directory, and orders a copy, which finds that.
// It returns the link's target.
func (o *operator) loseDataDisk(host string) string {
	o.pass(65 * time.Minute) // No write may be on that disk alone, since the simulation looks for each.
	dir := o.machine(host).path("")
	if err := errors.Join(os.Rename(dir, dir+".usb"), os.Symlink(dir+".gone", dir)); err != nil {
		o.t.Fatal(err)
	}
	o.types("volume copy notes")
	o.pass(time.Minute)
	return dir + ".gone"
}

func TestCopiesResumeAfterLostDataDisk(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.loseDataDisk("n2")
		if _, err := o.service.LeaveFailedDisk(o.t.Context(), "n2"); err != nil {
			o.violate("lost: %v", err)
		}
		o.pass(5 * time.Minute)
		if record := o.record(); record.Primary.Host != "n3" || record.Copy == nil {
			o.violate("it is on %s, with the copy %v", record.Primary.Host, record.Copy)
		}
		o.reports(api.CodeAppMoved, "on the failed disk of n2")
		if moves := o.service.Moves(); len(moves) != 1 || !moves[0].LastHeard.IsZero() {
			o.violate("the history lacks the ordered move: %+v", moves)
		}
	})
}

func TestPinnedPodGetsNewDataDisk(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.nodeSelector = `"kubernetes.io/hostname": "n2"`
		o.must("volume protect notes")
		dir := o.loseDataDisk("n2")
		o.refused("volume restore notes", "n2 cannot take the data")
		if err := os.Mkdir(dir, 0o700); err != nil {
			o.t.Fatal(err)
		}
		o.types("volume restore notes")
		o.runs(1, "n2")
	})
}
