//go:build e2e && mutants

package replica

import (
	"testing"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestHistoriesNegativeControls: with the jump of release 7, or with its leftovers, deleted objects return.
func TestHistoriesNegativeControls(t *testing.T) {
	for _, off := range []string{"compaction and repair", "repair"} {
		t.Run(off, func(t *testing.T) {
			kine.SwitchOff(off)
			withoutRepair = true
			t.Cleanup(func() {
				kine.SwitchOff("")
				withoutRepair = false
			})
			err := newModel(t, kinetest.Program(t), KineCopies{}, 1).play()
			if err == nil {
				t.Fatal("every read equals the map")
			}
			t.Log(err)
		})
	}
}
