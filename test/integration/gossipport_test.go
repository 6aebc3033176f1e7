package integration

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestOwnGossipPort: a board that gives its port to another program stays a member, and so can one of an older
// release, which does not take the cluster's port.
func TestOwnGossipPort(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		n2.Shutdown()
		n2.Config.Gossip.Port = 7945
		n2.Boot()
		w.Until(2*time.Minute, "n1 knows the new port", func() bool {
			m, err := w.Host("n1").Ask().Members(t.Context())
			return err == nil && slices.ContainsFunc(m.Members, func(m api.Member) bool { return m.Address == n2.IP+":7945" && m.Status == "alive" })
		})
		w.Ready("n1", 1)
	})
}
