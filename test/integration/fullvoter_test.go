package integration

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/test/testcluster"
)

// TestVoterWithoutRoom: its card was full before anything could be reserved. Package quorum has the test of a
// reservation, on real file systems.
func TestVoterWithoutRoom(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n2 := w.Host("n2")
		n2.BecomeArbiter()
		n1.ListsOnly()
		spare := filepath.Join(w.Host("v3").Dir, cluster.QuorumDir, "ballot.new")
		w.Check(os.Symlink("/dev/full", spare+".link"), os.Rename(spare+".link", spare))
		for _, h := range w.Hosts {
			advisesOnly(h, "free some space on v3", false)
		}
		if err := n2.Agent.Cluster.Quorum.TransferTo(t.Context(), "v3"); err == nil || w.Host("v3").Arbiter() != "n2" {
			t.Errorf("v3 has tried to become the arbiter: %v", err)
		}
		n1.BecomeArbiter()
		w.Until(time.Minute, "the master hands the arbiter's role to n2", n2.IsArbiter)
		advisesOnly(w.Host("v3"), "free some space on v3", false)
		n1.Crash()
		time.Sleep(20 * time.Second)
		warns(n2, "v3 cannot store a vote", "")
		w.Check(os.Remove(spare))
		w.Follows("n1", 2)
	})
}
