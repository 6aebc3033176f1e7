//go:build mutants

package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestDivertedNegativeControls: without R4 an unreachable arbiter takes the term, and without R5 it keeps it. Without the
// limit of R5, a master is replaced by a host that lacks what clients have written.
func TestDivertedNegativeControls(t *testing.T) {
	for off, play := range map[string]func(*testcluster.World){
		"suspicion": func(w *testcluster.World) {
			lockOutMaster(w, 3*time.Second, 0)
			w.Follows("n1", 2)
		},
		"way back": func(w *testcluster.World) {
			divertSuccessor(w, 6*time.Second, 0)
			staysMaster(w.Host("n2"))
		},
		"client writes": func(w *testcluster.World) {
			blockPeerPort(w)
			hideAPI(w, w.Host("n1"), true)
			if next := w.Follows("n1", 2); len(next.LostFrom(w.Host("n1"))) == 0 {
				w.T.Error("no write is lost")
			}
		},
	} {
		t.Run(off, func(t *testing.T) {
			lease.SwitchOff(off)
			defer lease.SwitchOff("")
			testcluster.RunSerial(t, "n1 n2 v3", func(_ *testing.T, w *testcluster.World) { play(w) })
		})
	}
}
