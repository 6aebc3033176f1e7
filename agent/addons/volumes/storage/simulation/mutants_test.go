//go:build mutants

package simulation

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/hostfence"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
)

func TestNegativeControls(t *testing.T) {
	defer storage.SwitchOff("")
	for _, hazard := range hazards {
		storage.SwitchOff(hazard.step)
		for seed := range uint64(2) {
			if got := simulateFailover(t, seed, hazard.script); !strings.HasPrefix(got, "TWO WRITERS") {
				t.Errorf("%s, seed %d: without the step %s, want two writers, got %q", hazard.name, seed, hazard.step, got)
			}
		}
	}
}

func TestNegativeControlOfEarlierCopy(t *testing.T) {
	defer storage.SwitchOff("")
	storage.SwitchOff("earlier copy")
	if got := simulate(t, 0, "", losesEarlierHost); !strings.HasPrefix(got, "OLD COPY") {
		t.Errorf("want the last copy of the deleted claim to be lost, got %q", got)
	}
}

func TestNegativeControlsOfRestore(t *testing.T) {
	defer storage.SwitchOff("")
	defer steps.SwitchOff("")
	for _, control := range []struct {
		protection string
		script     func(*operator)
		want       string
	}{
		{"shown copy", confirmsLate, "NOT AS SHOWN"},
		{"offers", choosesSlowly, "OFFER GONE"},
		{"recent copies", noticesLate, "WORK LOST"},
	} {
		storage.SwitchOff(control.protection)
		steps.SwitchOff(control.protection)
		if got := simulateFailover(t, 0, control.script); !strings.HasPrefix(got, control.want) {
			t.Errorf("without the %s, want %s, got %q", control.protection, control.want, got)
		}
	}
}

func TestNegativeControlOfVerification(t *testing.T) {
	defer steps.SwitchOff("")
	steps.SwitchOff("dispute")
	got := simulate(t, 0, "", func(o *operator) {
		o.must("app install notes --on n2 --copy-on n3")
		flipsOnPrimary(o)
	})
	if !strings.HasPrefix(got, "GOOD COPY REPLACED") {
		t.Errorf("want the good copy to be replaced, got %q", got)
	}
}

func TestNegativeControlsOfHostFence(t *testing.T) {
	defer hostfence.SwitchOff("")
	for name, script := range fenceHazards {
		hostfence.SwitchOff(name)
		if got := simulateFence(t, 0, script); !strings.HasPrefix(got, "TWO WRITERS") {
			t.Errorf("without the %s, want two writers, got %q", name, got)
		}
	}
}

func TestNegativeControlOfBackupCheck(t *testing.T) {
	defer volumes.SwitchOff("")
	volumes.SwitchOff("backup check")
	got := simulate(t, 0, "", func(o *operator) {
		o.useNamespace()
		protectBesideBackup(o)
	})
	if !strings.HasPrefix(got, "EMPTY BACKUP") {
		t.Errorf("want an empty backup, got %q", got)
	}
}

func TestNegativeControlsOfPlannedStops(t *testing.T) {
	defer storage.SwitchOff("")
	for _, control := range []struct {
		step   string
		script func(*operator)
		want   string
	}{
		{"last copy", goneBeforeLastCopy, "WRONG DATA"},
		{"drain check", cordonAlone, "MISPLACED"},
		{"budget", maintenanceAgainstBudget, "MISPLACED"},
	} {
		storage.SwitchOff(control.step)
		if got := simulateFailover(t, 1, control.script); !strings.HasPrefix(got, control.want) {
			t.Errorf("without the %s, want %s, got %q", control.step, control.want, got)
		}
	}
}
