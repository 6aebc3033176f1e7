//go:build mutants

package agent

import (
	"testing"

	"relevo.dev/relevo/agent/failover/mastership"
)

// TestAddressNegativeControls: a former master that does not yield answers at the virtual IP beside the new one.
func TestAddressNegativeControls(t *testing.T) {
	mastership.SwitchOff("yield")
	defer mastership.SwitchOff("")
	bubble(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.hosts[0].adopt(100)
		w.start()
		w.steady("n1", 1)
		if !answersAfterReturn(w) {
			t.Error("the former master has given the virtual IP up")
		}
	})
}
