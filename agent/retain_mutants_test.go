//go:build mutants

package agent_test

import (
	"testing"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/test/whole"
)

// TestAddressNegativeControls: a former master that does not yield answers at the virtual IP beside the new one.
func TestAddressNegativeControls(t *testing.T) {
	mastership.SwitchOff("yield")
	defer mastership.SwitchOff("")
	whole.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *whole.World) {
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		if !answersAfterReturn(w) {
			t.Error("the former master has given the virtual IP up")
		}
	})
}
