package quorum

import (
	"testing"
	"testing/synctest"
)

// TestCloseWithEntriesUnapplied: raft shuts down while entries wait for the state machine, and answers none of them.
func TestCloseWithEntriesUnapplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		n := c.form(1, 0)
		synctest.Wait()
		busy := make(chan struct{})
		n.fsm.changed = func() { <-busy }
		results := make(chan error, 20)
		for term := range cap(results) {
			go func() { results <- n.Apply(t.Context(), grant(uint64(term+1), "n1")) }()
			synctest.Wait()
		}
		go c.stopAll()
		synctest.Wait()
		close(busy)
		synctest.Wait()
		if len(results) != cap(results) {
			t.Errorf("%d of %d callers got an answer", len(results), cap(results))
		}
	})
}
