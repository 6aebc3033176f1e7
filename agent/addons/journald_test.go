package addons_test

import (
	"testing"
	"time"

	"relevo.dev/relevo/test/testcluster"
)

// TestJournaldReadsNothing: neither the log nor the audit holds up a renewal or a failover, and the audit arrives later.
func TestJournaldReadsNothing(t *testing.T) {
	run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		j := &testcluster.Journald{Reads: make(chan struct{})}
		for _, h := range w.Hosts {
			h.Journald = j
		}
		func() {
			defer close(j.Reads)
			w.Host("n1").Adopt(100)
			w.Start()
			w.Steady("n1", 1)
			w.Host("n1").Crash()
			w.Until(time.Minute, "n2 serves", w.Host("n2").Serving)
			time.Sleep(time.Minute)
			for _, h := range w.Hosts[1:] {
				if err := h.Agent.Mastership.Alive(); err != nil || h.EndedItself() {
					t.Errorf("the loop of %s stands still: %v", h.Name, err)
				}
			}
			if !w.Host("n2").Serving() {
				t.Error("n2 has stopped")
			}
		}()
		w.Until(time.Second, "the journal has the new term", func() bool { return j.Terms.Load() > 0 })
	})
}
