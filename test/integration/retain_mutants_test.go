//go:build mutants

package integration

import (
	"testing"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/test/testcluster"
)

// TestAddressNegativeControls: a former master that does not yield answers at the virtual IP beside the new one.
func TestAddressNegativeControls(t *testing.T) {
	mastership.SwitchOff("yield")
	defer mastership.SwitchOff("")
	testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		if !answersAfterReturn(w) {
			t.Error("the former master has given the virtual IP up")
		}
	})
}
