package simulation

import (
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// readingSteps run while nothing changes, and write nothing.
var readingSteps = []string{steps.Look, steps.Attest, steps.Verify}

func TestShortIntervalOutlastsTheMaster(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.must("app copy notes --every 15s")
		o.endTerm()
		o.beginTerm(o.machine("n3"))
		before := o.steps[steps.Keep]
		for range 12 {
			o.write()
			o.pass(5 * time.Second)
		}
		all, _ := o.states()
		if copies := o.steps[steps.Keep] - before; copies < 4 || all[0].CopyInterval != 15 {
			o.violate("the first minute had %d copies, and the interval is %v s", copies, all[0].CopyInterval)
		}
		if stored := o.record().CopyInterval; stored != time.Minute {
			o.violate("older releases refuse a record with %v", stored)
		}
	})
}

// flipBit changes a file as a disk does. A write through a mapping changes no time if the page is dirty already, which
// on tmpfs it stays. It has to be called before the file is copied, and the function that it returns afterwards.
func (o *operator) flipBit(path string) (flip func()) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		o.t.Fatal(err)
	}
	defer file.Close()
	mapped, err := unix.Mmap(int(file.Fd()), 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		o.t.Fatal(err)
	}
	o.t.Cleanup(func() { unix.Munmap(mapped) })
	mapped[0] = 's'
	return func() { mapped[0] ^= 1 }
}

// photoIn returns the content of the photo in the first directory of a host that matches a pattern.
func (o *operator) photoIn(host, pattern string) string {
	content, _ := os.ReadFile(o.machine(host).glob(pattern + "/photo")[0])
	return string(content)
}

// damagePhoto copies a photo, damages it on the primary or else in the copy, and lets a verification find that.
func (o *operator) damagePhoto(onPrimary bool) {
	photo := o.machine("n2").path("data/photo")
	if err := os.WriteFile(photo, []byte("sound"), 0o600); err != nil {
		o.t.Fatal(err)
	}
	flip := o.flipBit(photo)
	o.must("app copy notes --every 1d")
	if onPrimary {
		flip()
	} else {
		photo = o.machine("n3").glob("copies/*/data/photo")[0]
		info, err := os.Stat(photo)
		if err != nil || os.WriteFile(photo, []byte("round"), 0) != nil || os.Chtimes(photo, time.Time{}, info.ModTime()) != nil {
			o.t.Fatal("the copy was not damaged")
		}
	}
	o.endTerm() // The next master looks after a minute, and verifies the shares of two days.
	o.beginTerm(o.machine("n1"))
	o.pass(2 * time.Minute)
}

// advised returns the nth command in the advice for a copy that differs.
func (o *operator) advised(n int) string {
	o.reports(api.CodeAppDiffers, "--accept-loss")
	commands := strings.Split(o.problem(api.CodeAppDiffers).Do+"````", "`")
	return strings.TrimPrefix(commands[2*n+1], "sudo relevo ")
}

// flipsOnPrimary damages the data, and takes the advice only after the copies of that time would have expired.
func flipsOnPrimary(o *operator) {
	o.damagePhoto(true)
	o.copyNow()
	if got := o.photoIn("n3", "copies/*/data"); got != "sound" {
		o.violate("GOOD COPY REPLACED: it has %q", got)
		return
	}
	o.machine("n2").mounts++ // So all content is compared, as after a boot.
	o.copiesExpire = true
	for range 9 {
		o.write()
		time.Sleep(25 * time.Hour)
		o.pass(time.Second)
	}
	o.must(o.advised(0))
	if got := o.photoIn("n3", "data"); got != "sound" || o.record().Dispute != nil {
		o.violate("after the restore it has %q, and %+v", got, o.record().Dispute)
	}
}

func TestFlippedBitOnThePrimary(t *testing.T) { scenario(t, flipsOnPrimary) }

func TestDamagedCopyIsRepairedOnRequest(t *testing.T) {
	scenario(t, func(o *operator) {
		o.damagePhoto(false)
		o.must(o.advised(1))
		p, _ := o.types("app restore notes --dry-run")
		if got := o.photoIn("n3", "copies/*/data"); got != "sound" || p.Copies[0].Altered || !p.Copies[1].Altered {
			o.violate("the copy has %q, and the list is %+v", got, p.Copies)
		}
		o.runs(1, "n2")
	})
}

func TestMoveTakesDisputedDataAlong(t *testing.T) {
	scenario(t, func(o *operator) {
		o.damagePhoto(false)
		o.must("app move notes --to n3")
		if got := o.photoIn("n3", "data"); got != "sound" {
			o.violate("the move has exchanged the data for %q", got)
		}
		o.must(o.advised(1))
		o.runs(1, "n3")
	})
}
