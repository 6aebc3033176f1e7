package agent

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
)

// TestWholeVoterWithoutRoom: its card was full before anything could be reserved. Package quorum has the test of a
// reservation, on real file systems.
func TestWholeVoterWithoutRoom(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n2 := w.host("n2")
		n2.becomeArbiter()
		n1.listsOnly()
		spare := filepath.Join(w.host("v3").dir, cluster.QuorumDir, "ballot.new")
		w.check(os.Symlink("/dev/full", spare+".link"), os.Rename(spare+".link", spare))
		for _, h := range w.hosts {
			h.advisesOnly("free some space on v3", false)
		}
		if err := n2.agent.cluster.Quorum.TransferTo(t.Context(), "v3"); err == nil || w.host("v3").arbiter() != "n2" {
			t.Errorf("v3 has tried to become the arbiter: %v", err)
		}
		n1.becomeArbiter()
		w.until(time.Minute, "the master hands the arbiter's role to n2", n2.isArbiter)
		w.host("v3").advisesOnly("free some space on v3", false)
		n1.crash()
		time.Sleep(20 * time.Second)
		n2.warns("v3 cannot store a vote", "")
		w.check(os.Remove(spare))
		w.follows("n1", 2)
	})
}
