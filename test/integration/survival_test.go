package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestSurvivalIsProven: the master loses its power at the first moment at which a host says that the cluster would
// survive that.
func TestSurvivalIsProven(t *testing.T) {
	restart := func(name string) func(*testcluster.World) {
		return func(w *testcluster.World) {
			h := w.Host(name)
			h.Set(func() { h.Restarting, h.Upgraded = true, true })
			h.Ends()
			h.Boot()
		}
	}
	for name, c := range map[string]struct {
		event         func(*testcluster.World)
		asked, master string
	}{
		"the master's agent restarts":  {restart("n1"), "v3", "n1"},
		"the standby's agent restarts": {restart("n2"), "n1", "n1"},
		"the voter's agent restarts":   {restart("v3"), "n2", "n1"},
		"the standby reboots":          {func(w *testcluster.World) { w.Host("n2").Crash(); w.Host("n2").Boot() }, "v3", "n1"},
		"a switchover": {func(w *testcluster.World) {
			w.Host("n1").MustOrder(api.Order{Verb: api.VerbSwitchover, To: "n2"})
		}, "v3", "n2"},
	} {
		t.Run(name, func(t *testing.T) {
			inspected(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
				c.event(w)
				w.Until(2*time.Minute, "the survival is proven", func() bool { return w.Host(c.asked).MustStatus().Survival.Proven })
				master, standby := n1, n2
				if c.master == n2.Name {
					master, standby = n2, n1
				}
				if !master.Serving() {
					t.Fatalf("%s does not serve", master.Name)
				}
				master.Crash()
				// For a third of a lease after an announced restart, the arbiter still grants the master that wait.
				w.Until(time.Minute, standby.Name+" takes over", standby.Serving)
				takesOverFrom(standby, n1)
			})
		})
	}
}
