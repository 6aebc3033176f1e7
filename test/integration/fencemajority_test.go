package integration

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/test/testcluster"
)

// TestRebootedMasterIsNotFenced: it runs no control plane, and the cluster may need its vote.
func TestRebootedMasterIsNotFenced(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		var asked atomic.Bool
		foundWithFence(w, func(_ context.Context, o mastership.FenceRequest) error {
			asked.Store(true)
			w.Host(o.Node).Unplug()
			return nil
		})
		n1 := w.Host("n1")
		w.Host("v3").BecomeArbiter()
		confirmedBy(n1, "n2")
		n1.Crash()
		n1.Set(func() { n1.LostTail = true })
		n1.Boot()
		w.Follows("n1", 2)
		if asked.Load() {
			t.Error("the fence device was asked")
		}
	})
}

// TestUnreachableArbiterStaysWhileItFences: the next arbiter could not call it, and would lose its majority
// together with the master.
func TestUnreachableArbiterStaysWhileItFences(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		asked := make(chan struct{}, 1)
		foundWithFence(w, func(ctx context.Context, o mastership.FenceRequest) error {
			wait.Wake(asked)
			if err := testcluster.Spend(ctx, 5*time.Second); err != nil {
				return err
			}
			w.Host(o.Node).Unplug()
			return nil
		})
		n1 := w.Host("n1")
		wallIn(w, "v3", "v3")
		n1.Crash()
		w.Until(time.Minute, "the fence device is asked", func() bool { return len(asked) > 0 })
		n1.Boot()
		time.Sleep(30 * time.Second)
		if w.Master() != "n2" {
			t.Errorf("the master is %q", w.Master())
		}
	})
}
