//go:build mutants

package agent_test

import (
	"testing"

	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/test/whole"
)

// TestDamageNegativeControls: without the check, the master serves a damaged datastore beside a sound replica.
func TestDamageNegativeControls(t *testing.T) {
	readiness.SwitchOff("damage")
	defer readiness.SwitchOff("")
	whole.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *whole.World) {
		w.StartOnFiles()
		damageInBlackout(w)
		w.Start()
		w.Create()
		if w.Host(w.Master()).Stores() == nil {
			t.Error("the master's datastore is sound")
		}
	})
}
