//go:build mutants

package integration

import (
	"testing"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/test/testcluster"
)

// TestAddressNegativeControls: without each protection of the virtual IP, its test finds the harm.
func TestAddressNegativeControls(t *testing.T) {
	defer mastership.SwitchOff("")
	for protection, harmed := range map[string]func(*testcluster.World) bool{
		"yield":   answersAfterReturn,
		"witness": takesClientsFromMaster,
		"guard":   borrowsUnguarded,
	} {
		t.Run(protection, func(t *testing.T) {
			mastership.SwitchOff(protection)
			testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				w.Hosts[0].Adopt(100)
				w.Start()
				w.Steady("n1", 1)
				if !harmed(w) {
					t.Error("no harm was found")
				}
			})
		})
	}
}
