package integration

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/avahi"
	"relevo.dev/relevo/test/testcluster"
)

// TestLostMasterInLists checks the health of a master without power, and its services in the caches of mDNS.
func TestLostMasterInLists(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.LAN = &testcluster.LAN{World: w}
		w.Found()
		w.Steady("n1", 1)
		n1, n2 := w.Host("n1"), w.Host("n2")
		isN1 := func(e avahi.Entry) bool { return e.Name == "n1" }
		w.Until(time.Minute, "n2 sees the agent of n1", func() bool { return listsService(n2, "n1", "n1") && slices.ContainsFunc(w.LAN.Seen(n2.IP), isN1) })
		w.LAN.Keep(n1)
		n1.Crash()
		w.Until(time.Minute, "n2 serves, and has given n1 up", func() bool { return n2.Serving() && !listsService(n2, "n1", "n1") })
		browsed, err := n2.Ask().Browse(t.Context())
		if err != nil || len(browsed.Services) > 0 || !slices.ContainsFunc(w.LAN.Seen(n2.IP), isN1) {
			t.Errorf("n2 takes %+v (%v) for the services of other devices, and its cache has %+v", browsed.Services, err, w.LAN.Seen(n2.IP))
		}
		health, err := n2.Ask().Health(t.Context())
		if lost := health.Nodes[0]; err != nil || lost.Report != nil || lost.Role == api.RoleMaster || lost.Since.IsZero() {
			t.Errorf("the health of n1 is %+v (%v)", lost, err)
		}
	})
}
