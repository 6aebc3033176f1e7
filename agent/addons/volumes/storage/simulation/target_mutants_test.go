//go:build mutants

package simulation

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage"
)

func TestNegativeControlsOfStart(t *testing.T) {
	defer storage.SwitchOff("")
	for _, hazard := range startHazards {
		storage.SwitchOff(hazard.protection)
		if got := simulate(t, 0, "", hazard.script); !strings.HasPrefix(got, hazard.violation) {
			t.Errorf("without the protection %q, want %s, got %q", hazard.protection, hazard.violation, got)
		}
	}
}
