//go:build mutants

package lease

import "testing"

// TestPairNegativeControls: without any one rule, a schedule has two masters or loses a write.
func TestPairNegativeControls(t *testing.T) {
	defer SwitchOff("")
	for _, rule := range []string{"pair cover", "pair disk", "claim answered", "claim span", "claim early", "claim late",
		"pair wait", "claim heard", "pair blind", "pair echo"} {
		SwitchOff(rule)
		seed := uint64(0)
		for ; seed < 5000; seed++ {
			if w := playPair(seed); w.broken != "" && w.tookOver {
				break
			}
		}
		if seed == 5000 {
			t.Errorf("nothing shows that %q is off", rule)
		}
	}
	if SwitchOff("pair declined"); !entersDeclinedBond() {
		t.Error("nothing shows that a standby enters any bond")
	}
	if SwitchOff("volume bond"); !lapsesByRenewalIn(1) {
		t.Error("nothing shows that a renewal of any bond counts")
	}
}
