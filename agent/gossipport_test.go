package agent

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestWholeOwnGossipPort: a board that gives its port to another program stays a member, and so can one of an older
// release, which does not take the cluster's port.
func TestWholeOwnGossipPort(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n2 := w.host("n2")
		n2.shutdown()
		n2.cfg.Gossip.Port = 7945
		n2.boot()
		w.until(2*time.Minute, "n1 knows the new port", func() bool {
			m, err := w.host("n1").ask().Members(t.Context())
			return err == nil && slices.ContainsFunc(m.Members, func(m api.Member) bool { return m.Address == n2.ip+":7945" && m.Status == "alive" })
		})
		w.ready("n1", 1)
	})
}
