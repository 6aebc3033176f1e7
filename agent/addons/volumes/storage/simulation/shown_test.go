package simulation

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// checkNames notes the content of a host's copies after a step, which must be the only one that their names ever have.
func (w *world) checkNames(h *machine, step string) {
	if step != steps.Keep && step != steps.Retire && step != steps.Purge {
		return
	}
	if len(h.glob("copies")) == 0 || w.copiesOf[h.name] != h.app { // The numbers begin anew with the directory.
		maps.DeleteFunc(w.copies, func(name, _ string) bool { return strings.HasPrefix(name, h.name+"/") })
		w.copiesOf[h.name] = h.app
	}
	for _, file := range h.glob("copies/*/copy.json") {
		dir := filepath.Dir(file)
		if _, err := os.Stat(dir + "/data"); err != nil {
			continue
		}
		name, log := h.name+"/"+filepath.Base(dir), readLog(dir+"/data")
		if earlier, known := w.copies[name]; known && earlier != log {
			w.violate("NAME REUSED: %s has %q, and had %q", name, log, earlier)
		}
		w.copies[name] = log
	}
}

// writeFor writes once a minute, and returns what the log had after each.
func (o *operator) writeFor(minutes int) (logs []string) {
	for range minutes {
		o.write()
		o.pass(time.Minute)
		logs = append(logs, o.written)
	}
	return logs
}

// restoresAs confirms a restore, and checks what the application gets.
func (o *operator) restoresAs(flags, want string) {
	if _, err := o.types("app restore notes " + flags); err != nil {
		o.violate("OFFER GONE: %v", err)
	}
	if o.pass(time.Minute); o.written != want {
		o.violate("NOT AS SHOWN: it has %q in place of %q", o.written, want)
	}
}

// confirmsLate confirms the plan for the newest copy after later ones were made.
func confirmsLate(o *operator) {
	o.writeFor(3)
	shown := o.written
	p, _ := o.types("app restore notes --dry-run")
	o.writeFor(2)
	o.restoresAs("--digest "+p.Digest, shown)
}

// choosesSlowly takes its time to choose the frequent copy that was about to be thinned out.
func choosesSlowly(o *operator) {
	o.writeFor(40)
	p, _ := o.types("app restore notes --dry-run")
	var chosen api.AppCopy
	for _, c := range p.Copies {
		if time.Since(c.At) < 35*time.Minute {
			chosen = c
		}
	}
	shown := o.copies[chosen.Name]
	o.writeFor(20)
	o.restoresAs("--copy "+chosen.Name, shown)
}

// noticesLate looks for a copy from before a mistake that is a quarter of an hour old.
func noticesLate(o *operator) {
	good := o.writeFor(40)
	mistake := time.Now()
	o.writeFor(15)
	p, _ := o.types("app restore notes --dry-run")
	last := p.Copies[slices.IndexFunc(p.Copies, func(c api.AppCopy) bool { return !c.At.After(mistake) })]
	if !slices.Contains(good[len(good)-4:], o.copies[last.Name]) {
		o.violate("WORK LOST: the last copy from before the mistake is %v older", mistake.Sub(last.At))
	}
	o.restoresAs("--copy "+last.Name, o.copies[last.Name])
}

func TestRestoreGivesWhatItShowed(t *testing.T) {
	for _, script := range []func(*operator){confirmsLate, choosesSlowly, noticesLate} {
		autoScenario(t, script)
	}
}

func TestRestoreOfACopyThatIsGone(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.writeFor(3)
		p, _ := o.types("app restore notes --dry-run")
		o.writeFor(35)
		o.refused("app restore notes --digest "+p.Digest, "relevo app restore notes --dry-run")
		o.refused("app restore notes --copy "+p.Copies[0].Name, "no reachable host has the copy")
	})
}

// The numbers begin anew on a host that has lost its directory.
func TestRestoreOfANameWithOtherContent(t *testing.T) {
	scenario(t, func(o *operator) {
		p, _ := o.types("app restore notes --copy n3/1 --dry-run")
		if err := os.RemoveAll(o.machine("n3").path("copies")); err != nil {
			t.Fatal(err)
		}
		clear(o.copies)
		o.copyNow()
		o.refused("app restore notes --copy n3/1 --digest "+p.Digest, "something has changed")
	})
}

// The status names the last copy from before the data was emptied, however small that was.
func TestCopyBeforeEmptyingIsNotThinned(t *testing.T) {
	autoScenario(t, func(o *operator) {
		o.writeFor(3)
		good := o.written
		for _, file := range o.machine("n2").glob("data/*") {
			os.Remove(file)
		}
		o.written = ""
		o.pass(2 * time.Minute)
		o.writeFor(45)
		if !strings.HasPrefix(o.record().Shrunk.Before, "n3/") {
			o.violate("the record has %+v", o.record().Shrunk)
		}
		o.restoresAs("", good)
	})
}

func TestPurgeOfAnotherInstallation(t *testing.T) {
	scenario(t, func(o *operator) {
		p, _ := o.types("app purge notes --dry-run")
		o.must("app purge notes")
		o.written, o.copied = "", ""
		o.must("app install notes --on n2 --copy-on n3")
		o.refused("app purge notes --digest "+p.Digest, "something has changed")
	})
}

func TestRecallOfOtherEarlierData(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.reinstall("n2", 0)
		p, _ := o.types("volume restore notes --copy earlier --dry-run")
		o.types("workloads accept-loss notes")
		o.reinstall("n2", 0)
		o.refused("volume restore notes --copy earlier --digest "+p.Digest, "something has changed")
	})
}
