package agent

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
)

// fenceDevice calls the device of the test.
func (w *world) fenceDevice(ctx context.Context, o mastership.FenceOrder) error {
	w.mu.Lock()
	f := w.fence
	w.mu.Unlock()
	return f(ctx, o)
}

// fenced is founded with a fence device.
func fenced(t *testing.T, device func(w *world, ctx context.Context, o mastership.FenceOrder) error, f func(t *testing.T, w *world)) {
	whole(t, "n1 n2 n3", func(t *testing.T, w *world) {
		w.fence = func(ctx context.Context, o mastership.FenceOrder) error { return device(w, ctx, o) }
		for _, h := range w.hosts {
			h.cfg.Fence = config.Fence{Command: []string{"/bin/false"}, Timeout: 10 * time.Second}
		}
		w.hosts[0].adopt(100)
		w.start()
		w.steady("n1", 1)
		f(t, w)
	})
}

// TestWholeFenceDevice: when the device confirms that the master is off, a standby takes over before the
// lease ends.
func TestWholeFenceDevice(t *testing.T) {
	var asked []mastership.FenceOrder
	fenced(t, func(w *world, ctx context.Context, o mastership.FenceOrder) error {
		asked = append(asked, o)
		w.host(o.Node).unplug()
		return spend(ctx, 300*time.Millisecond)
	}, func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.ignoreStops() // or it stops before it is fenced
		w.isolate(n1, true)
		cut, tm := w.now(), lease.Timings{TTL: 6 * time.Second}
		m := w.follows("n1", 2)
		if !strings.Contains(m.lastChange().Reason, "the fence confirmed") {
			t.Errorf("the reason is %q", m.lastChange().Reason)
		}
		if len(asked) != 1 || asked[0].Node != "n1" || asked[0].Term != 1 || asked[0].Address != n1.ip || asked[0].Cluster != "home" {
			t.Errorf("the device was told %+v", asked)
		}
		if d := w.now() - cut; d > tm.Wait() {
			t.Errorf("with the fence the API is back after %v, which is more than the lease", d)
		}
	})
}

// TestWholeFenceFails: if the device refuses or does not answer, the standby waits for the end of the lease.
func TestWholeFenceFails(t *testing.T) {
	for name, device := range map[string]func(w *world, ctx context.Context, o mastership.FenceOrder) error{
		"refuses": func(*world, context.Context, mastership.FenceOrder) error { return errors.New("no such socket") },
		"hangs":   func(_ *world, ctx context.Context, _ mastership.FenceOrder) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			fenced(t, device, func(t *testing.T, w *world) {
				w.host("n1").ignoreStops()
				w.isolate(w.host("n1"), true)
				m := w.follows("n1", 2)
				if r := m.lastChange().Reason; strings.Contains(r, "fence") || !strings.Contains(r, "did not renew") {
					t.Errorf("the reason is %q", r)
				}
			})
		})
	}
}

// TestWholeLostNode: the Node of a lost master is marked until the host is back as a standby. It is not
// marked as out of service, since no device has confirmed that. A master that gave its term back is not
// marked.
func TestWholeLostNode(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		w.host("n1").crash()
		m := w.follows("n1", 2)
		w.until(time.Minute, "n1 is marked", func() bool { _, ok := w.kubernetes.marked()["n1"]; return ok })
		if w.kubernetes.marked()["n1"] {
			t.Error("n1 is marked as off, and no device has confirmed that")
		}
		w.kubernetes.mu.Lock()
		w.kubernetes.fails = 3
		if !slices.Contains(w.kubernetes.leases, "n1") {
			t.Error("its leases were not cleared")
		}
		w.kubernetes.mu.Unlock()
		w.host("n1").boot()
		w.until(2*time.Minute, "the mark of n1 is gone", func() bool { return len(w.kubernetes.marked()) == 0 })
		w.ready(m.name, 2)
		m.shutdown()
		w.follows(m.name, 3)
		time.Sleep(time.Minute)
		if got := w.kubernetes.marked(); len(got) > 0 {
			t.Errorf("after a planned change %v are marked", got)
		}
	})
}

// TestWholeFencedNode: if a fence device confirmed that the master is off, its Node is marked as out of
// service, and the history says so.
func TestWholeFencedNode(t *testing.T) {
	device := func(w *world, _ context.Context, o mastership.FenceOrder) error { w.host(o.Node).unplug(); return nil }
	fenced(t, device, func(t *testing.T, w *world) {
		w.isolate(w.host("n1"), true)
		m := w.follows("n1", 2)
		w.until(time.Minute, "n1 is marked as off", func() bool { return w.kubernetes.marked()["n1"] })
		if c := m.lastChange(); !c.Fenced || c.Released {
			t.Errorf("the history says %+v", c)
		}
	})
}
