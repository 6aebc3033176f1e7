package storage

import (
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

func TestLongCopiesDelayNoSmallOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewController(t.Context(), nil, nil, "")
		large := &plan.Copy{Copy: steps.Copy{Size: 5 << 30}}
		for range 3 { // None of them ends.
			go c.awaitCopySlot(t.Context(), &plan.Record{Copy: large})
			go c.awaitCopySlot(t.Context(), &plan.Record{Copy: large, AutoFailover: new(plan.AutoFailover)})
		}
		time.Sleep(time.Minute)
		begin := time.Now()
		if _, ok := c.awaitCopySlot(t.Context(), new(plan.Record)); !ok || time.Since(begin) > 0 {
			t.Errorf("it has waited for %v", time.Since(begin))
		}
	})
}
