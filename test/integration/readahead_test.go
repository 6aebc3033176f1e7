package integration

import (
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestReadAhead: a standby reads ahead before a failover and before a switchover, and at no other time.
func TestReadAhead(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		hasRead := func(h *testcluster.Host, when string, terms ...uint64) {
			t.Helper()
			h.Mu.Lock()
			defer h.Mu.Unlock()
			if !slices.Equal(h.ReadAhead, terms) {
				t.Errorf("%s: %s has read ahead in the terms %v", when, h.Name, h.ReadAhead)
			}
		}
		if _, err := n1.Order(api.Order{Verb: api.VerbSwitchover, To: "n2", DryRun: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		hasRead(n2, "all is well")

		if _, err := n1.Order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		hasRead(n2, "the master is told to stop", 1)
		w.Steady("n2", 2)

		hasRead(n1, "all is well again")
		n2.Crash()
		time.Sleep(n1.Config.LeaseTTL / 2)
		hasRead(n1, "half of the lease is over", 2)
		if w.Master() != "" {
			t.Errorf("%s is the master before the lease has ended", w.Master())
		}
		w.Follows("n2", 3)
	})
}
