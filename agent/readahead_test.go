package agent

import (
	"context"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TakeoverFiles notes that the agent reads ahead.
func (d *testData) TakeoverFiles() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.readAhead = append(d.readAhead, d.copy.Term)
	return nil
}

func (d *testData) Precheck(context.Context) error { return nil }

// TestWholeReadAhead: a standby reads ahead before a failover and before a switchover, and at no other time.
func TestWholeReadAhead(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		hasRead := func(h *testHost, when string, terms ...uint64) {
			t.Helper()
			h.mu.Lock()
			defer h.mu.Unlock()
			if !slices.Equal(h.readAhead, terms) {
				t.Errorf("%s: %s has read ahead in the terms %v", when, h.name, h.readAhead)
			}
		}
		if _, err := n1.order(api.Order{Verb: api.VerbSwitchover, To: "n2", DryRun: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		hasRead(n2, "all is well")

		if _, err := n1.order(api.Order{Verb: api.VerbSwitchover, To: "n2"}); err != nil {
			t.Fatal(err)
		}
		hasRead(n2, "the master is told to stop", 1)
		w.steady("n2", 2)

		hasRead(n1, "all is well again")
		n2.crash()
		time.Sleep(n1.cfg.LeaseTTL / 2)
		hasRead(n1, "half of the lease is over", 2)
		if w.master() != "" {
			t.Errorf("%s is the master before the lease has ended", w.master())
		}
		w.follows("n2", 3)
	})
}
