package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestUnitsWaitForTheDatastore: a control plane that a person starts during a takeover would serve the datastore
// that is about to be put aside.
func TestUnitsWaitForTheDatastore(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		disk := make(chan struct{})
		n2 := w.Host("n2")
		n2.HangDisk(disk)
		if _, err := w.Host("v3").Order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "n2 is promoted", func() bool { return n2.Phase() == lease.Promoting })
		end := w.Now() + 5*time.Second
		w.Until(time.Minute, "n2 has renewed its lease", func() bool { return n2.UnitsMayStart() || w.Now() >= end })
		if n2.UnitsMayStart() {
			t.Error("the units may start, and the replica is not installed")
		}
		n2.HangDisk(nil)
		close(disk)
		w.Until(time.Minute, "n2 is the master", func() bool { return n2.Phase() == lease.Master })
		if !n2.UnitsMayStart() {
			t.Error("the units of the master could not restart")
		}
	})
}
