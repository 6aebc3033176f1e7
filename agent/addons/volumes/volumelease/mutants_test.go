//go:build mutants

package volumelease

import (
	"testing"
)

func TestNegativeControls(t *testing.T) {
	defer SwitchOff("")
	for name, script := range hazards {
		if SwitchOff(name); simulate(t, three, script) == "" {
			t.Errorf("without the protection %q nothing is noticed", name)
		}
	}
}
