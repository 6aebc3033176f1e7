package integration

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestShutdownOfAll: the master does not wait for boards that are switched off with it. After the next boot
// it is the master again, with the write that no standby got.
func TestShutdownOfAll(t *testing.T) {
	for name, c := range map[string]struct {
		off    func(*testcluster.Host)
		before time.Duration // so long before the master
		within time.Duration
	}{
		"in order":                   {(*testcluster.Host).Shutdown, 0, 3 * time.Second},
		"when the lease has run out": {(*testcluster.Host).Shutdown, 30 * time.Second, 3 * time.Second},
		"by their plugs":             {(*testcluster.Host).Unplug, 0, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
				n1, others := w.Host("n1"), w.Hosts[1:]
				w.Until(time.Minute, "three vote", func() bool { return len(n1.Voters()) == 3 })
				for _, h := range others {
					c.off(h)
				}
				last, err := n1.Write()
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(c.before)
				asked := time.Now()
				n1.Shutdown()
				if d := time.Since(asked); d > c.within || w.Master() != "" {
					t.Errorf("the shutdown took %v, and left the control plane of %q", d, w.Master())
				}
				for _, h := range w.Hosts {
					h.Crash()
				}
				for _, h := range w.Hosts {
					h.Boot()
				}
				w.Until(3*time.Minute, "there is a master", func() bool { return w.Master() != "" })
				if m := w.Host(w.Master()); !testcluster.HasRow(m.Data().Rows, last) {
					t.Errorf("%s is the master, without the last write, %d: %v", m.Name, last, m.Data().Rows)
				}
			})
		})
	}
}

// TestShutdownWhileStopping: the master is switched off while it stops already, for want of a lease.
func TestShutdownWhileStopping(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Until(time.Minute, "three vote", func() bool { return len(n1.Voters()) == 3 })
		n1.IgnoreStops()
		uncover(n1)
		w.Host("n2").Shutdown()
		w.Host("n3").Shutdown()
		w.Until(time.Minute, "n1 stops", func() bool { return n1.Phase() == lease.Stopping })
		asked := time.Now()
		n1.Shutdown()
		if d := time.Since(asked); d > 5*time.Second || w.Master() != "" {
			t.Errorf("the shutdown took %v, and left the control plane of %q", d, w.Master())
		}
	})
}

// TestShutdownWaits: a standby is waited for while it may come back, also if it has said goodbye before its
// agent was started again.
func TestShutdownWaits(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n2.Shutdown()
		n2.Boot()
		w.Ready("n1", 1)
		n2.FreezeCopy()
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(5*time.Second, func() { n2.Set(func() { n2.Stale = false }) })
		n1.Shutdown()
		if m := w.Follows("n1", 2); !testcluster.HasRow(m.Data().Rows, last) || !m.LastChange().Released {
			t.Errorf("the last write is %d, and %s has %v after %+v", last, m.Name, m.Data().Rows, m.LastChange())
		}
	})
}

// TestShutdownSilentStandby: silence of some seconds is no goodbye.
func TestShutdownSilentStandby(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		w.Isolate(n2, true)
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(3*time.Second, func() { w.Isolate(n2, false) })
		n1.Shutdown()
		if m := w.Follows("n1", 2); !testcluster.HasRow(m.Data().Rows, last) {
			t.Errorf("the last write, %d, is lost: %v", last, m.Data().Rows)
		}
	})
}

// TestShutdownWithoutVoters: the standby gets the last write, and nobody waits for voters that are off.
func TestShutdownWithoutVoters(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4 v5", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Until(2*time.Minute, "five vote", func() bool { return len(n1.Voters()) == 5 })
		for _, h := range w.Hosts[2:] {
			h.Unplug()
		}
		last, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		asked := time.Now()
		n1.Shutdown()
		if d, has := time.Since(asked), w.Host("n2").CopyRevision(); d > lease.DrainLimit+3*time.Second || has != last {
			t.Errorf("the shutdown took %v, and the standby has revision %d of %d", d, has, last)
		}
	})
}
