package agent

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// TestWholeShutdownOfAll: the master does not wait for boards that are switched off with it. After the next boot
// it is the master again, with the write that no standby got.
func TestWholeShutdownOfAll(t *testing.T) {
	for name, c := range map[string]struct {
		off    func(*testHost)
		before time.Duration // so long before the master
		within time.Duration
	}{
		"in order":                   {(*testHost).shutdown, 0, 3 * time.Second},
		"when the lease has run out": {(*testHost).shutdown, 30 * time.Second, 3 * time.Second},
		"by their plugs":             {(*testHost).unplug, 0, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
				n1, others := w.host("n1"), w.hosts[1:]
				w.until(time.Minute, "three vote", func() bool { return len(n1.voters()) == 3 })
				for _, h := range others {
					c.off(h)
				}
				last, err := n1.write()
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(c.before)
				asked := time.Now()
				n1.shutdown()
				if d := time.Since(asked); d > c.within || w.master() != "" {
					t.Errorf("the shutdown took %v, and left the control plane of %q", d, w.master())
				}
				for _, h := range w.hosts {
					h.crash()
				}
				for _, h := range w.hosts {
					h.boot()
				}
				w.until(3*time.Minute, "there is a master", func() bool { return w.master() != "" })
				if m := w.host(w.master()); !hasRow(m.data().Rows, last) {
					t.Errorf("%s is the master, without the last write, %d: %v", m.name, last, m.data().Rows)
				}
			})
		})
	}
}

// TestWholeShutdownWhileStopping: the master is switched off while it stops already, for want of a lease.
func TestWholeShutdownWhileStopping(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.until(time.Minute, "three vote", func() bool { return len(n1.voters()) == 3 })
		n1.ignoreStops()
		n1.uncover()
		w.host("n2").shutdown()
		w.host("n3").shutdown()
		w.until(time.Minute, "n1 stops", func() bool { return n1.phase() == lease.Stopping })
		asked := time.Now()
		n1.shutdown()
		if d := time.Since(asked); d > 5*time.Second || w.master() != "" {
			t.Errorf("the shutdown took %v, and left the control plane of %q", d, w.master())
		}
	})
}

// TestWholeShutdownWaits: a standby is waited for while it may come back, also if it has said goodbye before its
// agent was started again.
func TestWholeShutdownWaits(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n2.shutdown()
		n2.boot()
		w.ready("n1", 1)
		n2.freezeCopy()
		last, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(5*time.Second, func() { n2.set(func() { n2.stale = false }) })
		n1.shutdown()
		if m := w.follows("n1", 2); !hasRow(m.data().Rows, last) || !m.lastChange().Released {
			t.Errorf("the last write is %d, and %s has %v after %+v", last, m.name, m.data().Rows, m.lastChange())
		}
	})
}

// TestWholeShutdownSilentStandby: silence of some seconds is no goodbye.
func TestWholeShutdownSilentStandby(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		w.isolate(n2, true)
		last, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(3*time.Second, func() { w.isolate(n2, false) })
		n1.shutdown()
		if m := w.follows("n1", 2); !hasRow(m.data().Rows, last) {
			t.Errorf("the last write, %d, is lost: %v", last, m.data().Rows)
		}
	})
}

// TestWholeShutdownWithoutVoters: the standby gets the last write, and nobody waits for voters that are off.
func TestWholeShutdownWithoutVoters(t *testing.T) {
	founded(t, "n1 n2 v3 v4 v5", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.until(2*time.Minute, "five vote", func() bool { return len(n1.voters()) == 5 })
		for _, h := range w.hosts[2:] {
			h.unplug()
		}
		last, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		asked := time.Now()
		n1.shutdown()
		if d, has := time.Since(asked), w.host("n2").copyRevision(); d > lease.DrainLimit+3*time.Second || has != last {
			t.Errorf("the shutdown took %v, and the standby has revision %d of %d", d, has, last)
		}
	})
}
