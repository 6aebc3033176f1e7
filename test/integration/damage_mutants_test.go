//go:build mutants

package integration

import (
	"testing"

	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/test/testcluster"
)

// TestDamageNegativeControls: without the check, the master serves a damaged datastore beside a sound replica.
func TestDamageNegativeControls(t *testing.T) {
	readiness.SwitchOff("damage")
	defer readiness.SwitchOff("")
	testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.StartOnFiles()
		damageInBlackout(w)
		w.Start()
		w.Create()
		if w.Host(w.Master()).Stores() == nil {
			t.Error("the master's datastore is sound")
		}
	})
}
