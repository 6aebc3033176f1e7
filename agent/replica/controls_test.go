//go:build mutants

package replica

import (
	"testing"

	"relevo.dev/relevo/agent/replica/kine"
)

func TestNegativeControls(t *testing.T) {
	offJournal = true
	t.Run("without the journal, confirmed rows end with the agent", func(t *testing.T) {
		f := confirmUncommitted(t, t.TempDir())
		if p := restart(t, killed(t, f)); p.Revision >= f.Position().Confirmed {
			t.Errorf("nothing is lost: %+v", p)
		}
	})
	offJournal = false
	offZeros = true
	t.Run("without the check of the rows, zeros reach a replica", func(t *testing.T) {
		h, _ := zeroValue(t, "k8s\x00")
		f := NewFollower(config(t, getter(address(h))))
		run(t, f.Run)
		await(t, f, "the head", fresh(h.w))
		if err := Kine(f.CopyPath()).FindDamage(t.Context(), true); !IsDamaged(err) {
			t.Errorf("the replica is sound: %v", err)
		}
	})
	offZeros = false
	t.Run("without the index, rows are missing silently", func(t *testing.T) {
		kine.SwitchOff("range")
		defer kine.SwitchOff("")
		if len(misleadingSectors(t)) == 0 {
			t.Error("no sector misleads")
		}
	})
}
