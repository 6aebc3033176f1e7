package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/test/testcluster"
)

// TestFailoverWithOutdatedVoters: the voters grow from one to three while an agent restarts, and the master dies
// before that agent has learned of it.
func TestFailoverWithOutdatedVoters(t *testing.T) {
	testcluster.Run(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1, n2, n3 := w.Host("n1"), w.Host("n2"), w.Host("n3")
		n1.Adopt(100)
		w.Start()
		w.Until(time.Minute, "n3 has the state", func() bool { return n3.InRaft("n2") && n3.InRaft("n3") })
		if voters := n3.Voters(); len(voters) != 1 {
			t.Fatalf("n3 knows the voters %v already", voters)
		}
		w.Cut(n1, n3, true)
		w.Until(time.Minute, "all three vote", func() bool { return len(n2.Voters()) == 3 })
		w.Ready("n1", 1)
		n3.Kill()
		n1.Crash()
		n3.Boot()
		w.Follows("n1", 2)
	})
}
