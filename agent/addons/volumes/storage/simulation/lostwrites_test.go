package simulation

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// putAside leaves the application on n3, and its last writes in a directory of n2, whose name it returns.
func (o *operator) putAside() string {
	o.must("lost n2")
	o.set(o.machine("n2"), up)
	o.pass(time.Minute)
	return filepath.Base(o.machine("n2").glob("aside-*")[0])
}

func TestNoProblemHidesDataThatWasPutAside(t *testing.T) {
	scenario(t, func(o *operator) {
		aside := o.putAside()
		check := func(other api.Code) {
			o.problem(other)
			if p := o.problem(api.CodeAppData); !strings.Contains(p.Do, aside) {
				o.violate("beside %s the status has %+v", other, p)
			}
		}
		o.machine("n3").neverReady = true
		o.pass(3 * time.Minute)
		check(api.CodeAppDown)
		o.set(o.machine("n3"), poweredOff)
		check(api.CodeAppWaitsLost)
	})
}

func TestRestoreNamesDataWithLostWrites(t *testing.T) {
	scenario(t, func(o *operator) {
		aside := o.putAside()
		said, err := o.types("app restore notes --dry-run")
		if err != nil || !strings.Contains(strings.Join(said.Warnings, " "), "add --copy n2/"+aside) {
			o.violate("the plan warns of %q: %v", said.Warnings, err)
		}
	})
}

// No restore is advised that would be refused, and the loss can still be accepted.
func TestHostWithDataPutAsideIsLostAgain(t *testing.T) {
	for advice, lose := range map[string]func(*operator){
		"switch n2 on":          func(o *operator) { o.set(o.machine("n2"), poweredOff) },
		"let n2 join again":     func(o *operator) { o.set(o.machine("n2"), left) },
		"repair the disk of n2": func(o *operator) { o.failDisk("n2") },
	} {
		scenario(t, func(o *operator) {
			aside := o.putAside()
			lose(o)
			o.pass(5 * time.Minute)
			o.refused("app restore notes --copy n2/"+aside, "no reachable host has the copy")
			if p := o.problem(api.CodeAppData); !strings.Contains(p.Do, advice) || strings.Contains(p.Do, "restore") || strings.Contains(p.Why, "is back") {
				o.violate("the status has %+v, and not %q", p, advice)
			}
			o.types("app copy notes --accept-loss")
			o.runs(1, "n3")
		})
	}
}

func TestLossIsAcceptedWithoutThePrimary(t *testing.T) {
	scenario(t, func(o *operator) {
		o.putAside()
		o.set(o.machine("n3"), poweredOff)
		o.pass(5 * time.Minute)
		o.refused("app copy notes --accept-loss", "does not answer")
		if p := o.problem(api.CodeAppData); !strings.Contains(p.Do, "`sudo relevo workloads accept-loss`") {
			o.violate("the status has %+v", p)
		}
		if _, err := o.types("workloads accept-loss"); err != nil || len(o.record().Asides) > 0 {
			o.violate("the loss was not accepted: %v", err)
		}
	})
}

func TestHostReturnsWithoutItsDataDisk(t *testing.T) {
	for _, repairs := range []bool{true, false} {
		scenario(t, func(o *operator) {
			o.must("lost n2")
			dir := o.machine("n2").path("")
			if err := errors.Join(os.Rename(dir, dir+".usb"), os.Symlink(dir+".gone", dir)); err != nil {
				o.t.Fatal(err)
			}
			o.set(o.machine("n2"), up)
			o.pass(time.Minute)
			o.reports(api.CodeAppData, "connect or repair the disk of n2")
			if !repairs {
				o.types("app copy notes --accept-loss")
				o.runs(1, "n3")
			}
			os.Rename(dir+".usb", dir+".gone")
			if repairs {
				o.pass(5 * time.Minute)
				o.reports(api.CodeAppData, "--copy n2/aside-")
			}
		})
	}
}

// The time of such data is that of its rename, and says nothing about its writes.
func TestRestoredAsideIsNoCopyWithAnAge(t *testing.T) {
	scenario(t, func(o *operator) {
		o.must("app restore notes --copy n2/" + o.putAside())
		all, _ := o.states()
		if text, _ := json.Marshal(all[0].CameBack); !strings.Contains(string(text), `"aside":true`) {
			o.violate("it has come back as %s", text)
		}
	})
}

func TestDataPutAsideIsDeletedAfterTheChoice(t *testing.T) {
	scenario(t, func(o *operator) {
		o.putAside()
		if _, err := o.types("app copy notes --delete-aside"); err == nil {
			o.violate("writes are deleted on which nobody has decided")
		}
		o.must("app copy notes --accept-loss")
		o.set(o.machine("n2"), poweredOff)
		o.pass(time.Minute)
		o.must("app copy notes --delete-aside --copy-on n4")
		if hosts := o.record().AsideOn; len(hosts) != 1 || hosts[0] != "n2" {
			o.violate("the data is known on %q", hosts)
		}
		o.set(o.machine("n2"), up)
		o.pass(time.Minute)
		o.replaced = nil // The owner gives it up.
		o.must("app copy notes --delete-aside")
		if left := o.machine("n2").glob("aside-*"); len(left)+len(o.record().AsideOn) > 0 {
			o.violate("%q is left, and known on %q", left, o.record().AsideOn)
		}
		o.runs(1, "n3")
	})
}
