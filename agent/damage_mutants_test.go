//go:build mutants

package agent

import (
	"testing"

	"relevo.dev/relevo/agent/failover/readiness"
)

// TestDamageNegativeControls: without the check, the master serves a damaged datastore beside a sound replica.
func TestDamageNegativeControls(t *testing.T) {
	readiness.SwitchOff("damage")
	defer readiness.SwitchOff("")
	bubble(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.startOnFiles()
		w.damageInBlackout()
		w.start()
		w.create()
		if w.host(w.master()).stores() == nil {
			t.Error("the master's datastore is sound")
		}
	})
}
