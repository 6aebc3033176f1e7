//go:build mutants

package volumelease

import (
	"testing"

	"relevo.dev/relevo/agent/lease"
)

func TestNegativeControls(t *testing.T) {
	defer lease.SwitchOff("")
	for name, script := range hazards {
		if lease.SwitchOff(name); simulate(t, three, script) == "" {
			t.Errorf("without the protection %q nothing is noticed", name)
		}
	}
}
