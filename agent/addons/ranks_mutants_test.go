//go:build mutants

package addons_test

import (
	"testing"

	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/test/testcluster"
)

// TestArbiterNegativeControls: with the protection switched off, a lie of the arbiter pays.
func TestArbiterNegativeControls(t *testing.T) {
	for _, name := range []string{"token signature", "CA proof"} {
		t.Run(name, func(t *testing.T) {
			trust.SwitchOff(name)
			defer trust.SwitchOff("")
			runSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				w.Found()
				if !lieAsArbiter(t, w, name) {
					t.Error("the lie has not paid")
				}
			})
		})
	}
}
