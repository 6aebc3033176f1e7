package integration

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// fenced is founded with a fence device.
func fenced(t *testing.T, device func(w *testcluster.World, ctx context.Context, o mastership.FenceRequest) error, f func(t *testing.T, w *testcluster.World)) {
	testcluster.Run(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		foundWithFence(w, func(ctx context.Context, o mastership.FenceRequest) error { return device(w, ctx, o) })
		f(t, w)
	})
}

func foundWithFence(w *testcluster.World, device func(context.Context, mastership.FenceRequest) error) {
	w.Fence = device
	for _, h := range w.Hosts {
		h.Config.Fence = config.Fence{Command: []string{"/bin/false"}, Timeout: 10 * time.Second}
	}
	w.Hosts[0].Adopt(100)
	w.Start()
	w.Steady("n1", 1)
}

// TestFenceDevice: when the device confirms that the master is off, a standby takes over before the
// lease ends.
func TestFenceDevice(t *testing.T) {
	var asked []mastership.FenceRequest
	fenced(t, func(w *testcluster.World, ctx context.Context, o mastership.FenceRequest) error {
		asked = append(asked, o)
		w.Host(o.Node).Unplug()
		return testcluster.Spend(ctx, 300*time.Millisecond)
	}, func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.IgnoreStops() // or it stops before it is fenced
		w.Isolate(n1, true)
		cut, tm := w.Now(), lease.Timings{TTL: 6 * time.Second}
		m := w.Follows("n1", 2)
		if !strings.Contains(m.LastChange().Reason, "the fence confirmed") {
			t.Errorf("the reason is %q", m.LastChange().Reason)
		}
		if len(asked) != 1 || asked[0].Node != "n1" || asked[0].Term != 1 || asked[0].Address != n1.IP || asked[0].Cluster != "home" {
			t.Errorf("the device was told %+v", asked)
		}
		if d := w.Now() - cut; d > tm.ExpiryWait() {
			t.Errorf("with the fence the API is back after %v, which is more than the lease", d)
		}
	})
}

// TestFenceFails: if the device refuses or does not answer, the standby waits for the end of the lease.
func TestFenceFails(t *testing.T) {
	for name, device := range map[string]func(w *testcluster.World, ctx context.Context, o mastership.FenceRequest) error{
		"refuses": func(*testcluster.World, context.Context, mastership.FenceRequest) error {
			return errors.New("no such socket")
		},
		"hangs": func(_ *testcluster.World, ctx context.Context, _ mastership.FenceRequest) error {
			<-ctx.Done()
			return ctx.Err()
		},
	} {
		t.Run(name, func(t *testing.T) {
			fenced(t, device, func(t *testing.T, w *testcluster.World) {
				w.Host("n1").IgnoreStops()
				w.Isolate(w.Host("n1"), true)
				m := w.Follows("n1", 2)
				if r := m.LastChange().Reason; strings.Contains(r, "fence") || !strings.Contains(r, "did not renew") {
					t.Errorf("the reason is %q", r)
				}
			})
		})
	}
}

// TestLostNode: the Node of a lost master is marked until the host is back as a standby. It is not
// marked as out of service, since no device has confirmed that. A master that gave its term back is not
// marked.
func TestLostNode(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		w.Host("n1").Crash()
		m := w.Follows("n1", 2)
		w.Until(time.Minute, "n1 is marked", func() bool { _, ok := w.Kubernetes.Marked()["n1"]; return ok })
		if w.Kubernetes.Marked()["n1"] {
			t.Error("n1 is marked as off, and no device has confirmed that")
		}
		w.Kubernetes.Mu.Lock()
		w.Kubernetes.Fails = 3
		if !slices.Contains(w.Kubernetes.Leases, "n1") {
			t.Error("its leases were not cleared")
		}
		w.Kubernetes.Mu.Unlock()
		w.Host("n1").Boot()
		w.Until(2*time.Minute, "the mark of n1 is gone", func() bool { return len(w.Kubernetes.Marked()) == 0 })
		w.Ready(m.Name, 2)
		m.Shutdown()
		w.Follows(m.Name, 3)
		time.Sleep(time.Minute)
		if got := w.Kubernetes.Marked(); len(got) > 0 {
			t.Errorf("after a planned change %v are marked", got)
		}
	})
}

// TestFencedNode: if a fence device confirmed that the master is off, its Node is marked as out of
// service, and the history says so.
func TestFencedNode(t *testing.T) {
	device := func(w *testcluster.World, _ context.Context, o mastership.FenceRequest) error {
		w.Host(o.Node).Unplug()
		return nil
	}
	fenced(t, device, func(t *testing.T, w *testcluster.World) {
		w.Isolate(w.Host("n1"), true)
		m := w.Follows("n1", 2)
		w.Until(time.Minute, "n1 is marked as off", func() bool { return w.Kubernetes.Marked()["n1"] })
		if c := m.LastChange(); !c.Fenced || c.Released {
			t.Errorf("the history says %+v", c)
		}
	})
}
