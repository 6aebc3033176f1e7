package integration

import (
	"context"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/test/testcluster"
)

// fenceAfterOneWayLink has the master n1 hear nobody, so that the fence device is asked. The link heals, another arbiter
// gives n1 its lease back, and its set of confirmers becomes empty. Only then does the device cut the power, and n1
// boots at once, without the writes that were not on its disk. check gets the acknowledged writes that are lost.
func fenceAfterOneWayLink(t *testing.T, run func(*testing.T, string, func(*testing.T, *testcluster.World)), check func(lost []uint64)) {
	run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		asked := make(chan struct{}, 1)
		foundWithFence(w, func(ctx context.Context, _ mastership.FenceRequest) error {
			wait.Wake(asked)
			<-ctx.Done()
			return ctx.Err()
		})
		v3.BecomeArbiter()
		confirmedBy(n1, "n2")
		onDisk := n1.Data()
		n1.RequestFor(time.Second)
		w.Net.Cut(n2.IP, n1.IP)
		w.Net.Cut(v3.IP, n1.IP)
		w.Until(time.Minute, "the fence device is asked", func() bool {
			n1.Request()
			return len(asked) > 0
		})
		n2.SetSynchronous(false) // Whether the link alone empties the set, and for how long, is a race.
		n2.BecomeArbiter()
		w.Isolate(n1, false)
		w.Until(time.Minute, "n1 has answered each request, and has no confirmer", func() bool {
			_, set := n2.State().Synced()
			return len(set.Members) == 0 && slices.Contains(n1.Acknowledged(), n1.Data().Last())
		})
		w.Until(time.Minute, "n2 has all writes", func() bool { return n2.CopyRevision() == n1.Data().Last() })
		if n1.Term() != 1 {
			t.Fatal("n1 has not kept its term")
		}
		n1.Crash()
		n1.Set(func() { n1.OwnData, n1.LostTail = onDisk, true })
		n1.Boot()
		w.Until(time.Minute, "there is a master", func() bool { return w.Master() != "" })
		check(w.Host(w.Master()).LostFrom(n1))
	})
}

// TestFencedMasterBootsOntoOlderData: without a confirmer the arbiter leaves it its term, so it has to find out by
// itself that a standby has more.
func TestFencedMasterBootsOntoOlderData(t *testing.T) {
	fenceAfterOneWayLink(t, testcluster.Run, func(lost []uint64) {
		if len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}
