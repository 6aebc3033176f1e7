package integration

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

var errNoFence = errors.New("this kernel has no nftables")

// TestKernelEndsLease: a master is cut off, and no process on it can be killed. With asynchronous replication
// only the kernel keeps it from answering beside the next master. A kernel without the fence is the control.
func TestKernelEndsLease(t *testing.T) {
	for _, noFence := range []error{nil, errNoFence} {
		t.Run(fmt.Sprint("fence ", noFence == nil), func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1, n2 := w.Host("n1"), w.Host("n2")
				allowOverlap(w)
				n1.Set(func() { n1.NoFence, n1.Unkillable = noFence, true })
				n1.SetSynchronous(false)
				n1.RequestFor(10 * time.Second)
				if n := len(n1.Acknowledged()); n != 200 {
					t.Errorf("a master with a lease has answered %d of 200 requests", n)
				}
				w.Isolate(n1, true)
				w.Until(time.Minute, "n2 runs the control plane", n2.Serving)
				before := len(n1.Acknowledged())
				n1.RequestFor(time.Second)
				n1.Set(func() { n1.Unkillable = false })
				w.Isolate(n1, false)
				w.Ready("n2", 2)
				if late := len(n1.Acknowledged()) - before; (late == 0) != (noFence == nil) {
					t.Errorf("n1 has answered %d requests beside n2", late)
				}
				n1.Set(func() {
					if n1.FenceAt != 0 {
						t.Error("the standby still has the fence")
					}
				})
			})
		})
	}
}

func allowOverlap(w *testcluster.World) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.MayOverlap = true
}

// TestSlowRestart: the master's agent restarts, and the next one does not come within the lease. Neither
// ExecStopPost= nor a kill takes effect. The control has neither the gate nor the kernel fence.
func TestSlowRestart(t *testing.T) {
	for name, c := range map[string]struct {
		synchronous bool
		noFence     error
		loses       bool
	}{
		"synchronous":           {true, nil, false},
		"synchronous, no fence": {true, errNoFence, false},
		"asynchronous":          {false, nil, false},
		"control":               {false, errNoFence, true},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1, n2 := w.Host("n1"), w.Host("n2")
				allowOverlap(w)
				confirmedBy(n1, "n2")
				n1.Set(func() { n1.NoFence, n1.Unkillable, n1.Restarting = c.noFence, true, true })
				n1.SetSynchronous(c.synchronous)
				n1.RequestFor(n1.Config.LeaseTTL) // by then the agent has given up a fence that the kernel refuses
				if !c.synchronous {               // the standby lags when the agent is told to end
					n2.FreezeCopy()
					time.AfterFunc(3*time.Second, func() { n2.Set(func() { n2.Stale = false }) })
					n1.RequestFor(time.Second)
				}
				n1.Ends()
				n1.RequestFor(8 * time.Second)
				w.Until(time.Minute, "n2 runs the control plane", n2.Serving)
				if lost := n2.LostFrom(n1); (len(lost) > 0) != c.loses || len(n1.Acknowledged()) < 20 {
					t.Errorf("of %d acknowledged writes %d are lost", len(n1.Acknowledged()), len(lost))
				}
			})
		})
	}
}

// cutAfterRestart restarts the master's agent while the standby is slow to follow again, cuts the master's power
// soon after, and returns the acknowledged writes that are lost.
func cutAfterRestart(w *testcluster.World) []uint64 {
	n1, n2 := w.Host("n1"), w.Host("n2")
	confirmedBy(n1, "n2")
	n1.Set(func() { n1.Restarting = true })
	n1.Ends()
	n2.FreezeCopy()
	n1.Request()
	n1.Boot()
	n1.RequestFor(3 * time.Second)
	n1.Unplug()
	return w.Follows("n1", 2).LostFrom(n1)
}

// TestProtectedThroughRestart: the next agent does not serve unprotected while it rebuilds the set.
func TestProtectedThroughRestart(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		if lost := cutAfterRestart(w); len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}

// TestNoConfirmerAfterRestart: the next agent does not wait for ever for a confirmer.
func TestNoConfirmerAfterRestart(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		confirmedBy(n1, "n2")
		n1.Kill()
		n2.Set(func() { n2.Stale, n2.Fresh = true, 0 })
		n1.Request()
		n1.Boot()
		w.Until(10*time.Second, "the request is answered", func() bool { return len(n1.Acknowledged()) == 1 })
	})
}

// TestLeaseNotedLate: the lease watch stops the units while the agent is held up with a renewal. The agent must
// start them again, and not take that for an operator's stop.
func TestLeaseNotedLate(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Set(func() { n1.NoteErr = errors.New("too many open files") })
		w.Until(time.Minute, "the control plane stops", func() bool { return countStops(w) > 0 })
		n1.Set(func() { n1.NoteErr = nil })
		w.Until(3*time.Second, "it runs again", n1.Serving)
		w.Ready("n1", 1)
	})
}

// TestSavedFence: a firewall that was saved on a master is loaded on a standby, where k3s's agent uses one of the ports.
func TestSavedFence(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		n2.Set(func() { n2.FenceAt = w.Now() })
		w.Until(time.Minute, "the fence is lifted", func() (lifted bool) {
			n2.Set(func() { lifted = n2.FenceAt == 0 })
			return lifted
		})
	})
}

// TestFenceChangesSeldom: the kernel gets every fourth renewal and delays no response, but a flush is repaired
// with the next one.
func TestFenceChangesSeldom(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Set(func() { n1.FenceChanges = 0 })
		for range 400 {
			time.Sleep(100 * time.Millisecond)
			n1.Set(func() {
				if left := n1.FenceAt - w.Now(); left < time.Second || n1.FenceChanges > 11 {
					t.Errorf("the fence closes in %v, after %d changes", left, n1.FenceChanges)
				}
			})
		}
		for range 4 {
			n1.Set(func() { n1.FenceAt = 0 })
			w.Until(1100*time.Millisecond, "the fence is back", (*testcluster.Fence)(n1).Intact)
		}
	})
}

// TestRestartInPause: the API answers without an agent, and the next agent replicates those writes.
func TestRestartInPause(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.MustOrder(api.Order{Verb: api.VerbPause})
		w.Until(10*time.Second, "the holder knows", func() bool { return n1.LeaseEnd() == lease.Forever })
		n1.Shutdown()
		n1.RequestFor(10 * time.Second)
		if n := len(n1.Acknowledged()); n != 200 {
			t.Errorf("%d of 200 requests are answered", n)
		}
		n1.Boot()
		w.Until(time.Minute, "n2 has the writes", func() bool { return n1.Phase() == lease.Master && n2.CopyRevision() == n1.Data().Last() })
		w.Undisturbed()
	})
}
