package mastership

import (
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// TestStopwatch: only a planned stop is measured, from its beginning until the term is given back.
func TestStopwatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w handOverTimer
		for _, tt := range []struct {
			phase lease.Phase
			ended bool
		}{
			{lease.Master, false}, {lease.Stopping, false}, {lease.Stopping, false}, {lease.Releasing, false}, {lease.Standby, true},
			{lease.Standby, false}, {lease.Master, false}, {lease.Stopping, false}, {lease.Standby, false}, // the lease ran out
			{lease.Named, false}, {lease.Releasing, false}, {lease.Standby, false}, // it had nothing to stop
		} {
			took, ended := w.enter(tt.phase)
			if ended != tt.ended || ended && took != 3*time.Second {
				t.Errorf("%s: %v, %v", tt.phase, took, ended)
			}
			time.Sleep(time.Second)
		}
	})
}
