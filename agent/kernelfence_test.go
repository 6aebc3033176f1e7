package agent

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

var errNoFence = errors.New("this kernel has no nftables")

// TestWholeKernelEndsLease: a master is cut off, and no process on it can be killed. With asynchronous replication
// only the kernel keeps it from answering beside the next master. A kernel without the fence is the control.
func TestWholeKernelEndsLease(t *testing.T) {
	for _, noFence := range []error{nil, errNoFence} {
		t.Run(fmt.Sprint("fence ", noFence == nil), func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				n1, n2 := w.host("n1"), w.host("n2")
				w.allowOverlap()
				n1.set(func() { n1.noFence, n1.unkillable = noFence, true })
				n1.setSynchronous(false)
				n1.requestFor(10 * time.Second)
				if n := len(n1.acknowledged()); n != 200 {
					t.Errorf("a master with a lease has answered %d of 200 requests", n)
				}
				w.isolate(n1, true)
				w.until(time.Minute, "n2 runs the control plane", n2.serving)
				before := len(n1.acknowledged())
				n1.requestFor(time.Second)
				n1.set(func() { n1.unkillable = false })
				w.isolate(n1, false)
				w.ready("n2", 2)
				if late := len(n1.acknowledged()) - before; (late == 0) != (noFence == nil) {
					t.Errorf("n1 has answered %d requests beside n2", late)
				}
				n1.set(func() {
					if n1.fenceAt != 0 {
						t.Error("the standby still has the fence")
					}
				})
			})
		})
	}
}

func (w *world) allowOverlap() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mayOverlap = true
}

// TestWholeSlowRestart: the master's agent restarts, and the next one does not come within the lease. Neither
// ExecStopPost= nor a kill takes effect. The control has neither the gate nor the kernel fence.
func TestWholeSlowRestart(t *testing.T) {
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
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				n1, n2 := w.host("n1"), w.host("n2")
				w.allowOverlap()
				n1.confirmedBy("n2")
				n1.set(func() { n1.noFence, n1.unkillable, n1.restarting = c.noFence, true, true })
				n1.setSynchronous(c.synchronous)
				n1.requestFor(n1.cfg.LeaseTTL) // by then the agent has given up a fence that the kernel refuses
				if !c.synchronous {            // the standby lags when the agent is told to end
					n2.freezeCopy()
					time.AfterFunc(3*time.Second, func() { n2.set(func() { n2.stale = false }) })
					n1.requestFor(time.Second)
				}
				n1.ends()
				n1.requestFor(8 * time.Second)
				w.until(time.Minute, "n2 runs the control plane", n2.serving)
				if lost := n2.lostFrom(n1); (len(lost) > 0) != c.loses || len(n1.acknowledged()) < 20 {
					t.Errorf("of %d acknowledged writes %d are lost", len(n1.acknowledged()), len(lost))
				}
			})
		})
	}
}

// cutAfterRestart restarts the master's agent while the standby is slow to follow again, cuts the master's power
// soon after, and returns the acknowledged writes that are lost.
func cutAfterRestart(w *world) []uint64 {
	n1, n2 := w.host("n1"), w.host("n2")
	n1.confirmedBy("n2")
	n1.set(func() { n1.restarting = true })
	n1.ends()
	n2.freezeCopy()
	n1.request()
	n1.boot()
	n1.requestFor(3 * time.Second)
	n1.unplug()
	return w.follows("n1", 2).lostFrom(n1)
}

// TestWholeProtectedThroughRestart: the next agent does not serve unprotected while it rebuilds the set.
func TestWholeProtectedThroughRestart(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		if lost := cutAfterRestart(w); len(lost) > 0 {
			t.Errorf("lost: %v", lost)
		}
	})
}

// TestWholeNoConfirmerAfterRestart: the next agent does not wait for ever for a confirmer.
func TestWholeNoConfirmerAfterRestart(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.confirmedBy("n2")
		n1.kill()
		n2.set(func() { n2.stale, n2.fresh = true, 0 })
		n1.request()
		n1.boot()
		w.until(10*time.Second, "the request is answered", func() bool { return len(n1.acknowledged()) == 1 })
	})
}

// TestWholeLeaseNotedLate: the lease watch stops the units while the agent is held up with a renewal. The agent must
// start them again, and not take that for an operator's stop.
func TestWholeLeaseNotedLate(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.set(func() { n1.noteErr = errors.New("too many open files") })
		w.until(time.Minute, "the control plane stops", func() bool { return w.stops() > 0 })
		n1.set(func() { n1.noteErr = nil })
		w.until(3*time.Second, "it runs again", n1.serving)
		w.ready("n1", 1)
	})
}

// TestWholeSavedFence: a firewall that was saved on a master is loaded on a standby, where k3s's agent uses one of the ports.
func TestWholeSavedFence(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n2 := w.host("n2")
		n2.set(func() { n2.fenceAt = w.now() })
		w.until(time.Minute, "the fence is lifted", func() (lifted bool) {
			n2.set(func() { lifted = n2.fenceAt == 0 })
			return lifted
		})
	})
}

// TestWholeFenceChangesSeldom: the kernel gets every fourth renewal and delays no response, but a flush is repaired
// with the next one.
func TestWholeFenceChangesSeldom(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.set(func() { n1.fenceChanges = 0 })
		for range 400 {
			time.Sleep(100 * time.Millisecond)
			n1.set(func() {
				if left := n1.fenceAt - w.now(); left < time.Second || n1.fenceChanges > 11 {
					t.Errorf("the fence closes in %v, after %d changes", left, n1.fenceChanges)
				}
			})
		}
		for range 4 {
			n1.set(func() { n1.fenceAt = 0 })
			w.until(1100*time.Millisecond, "the fence is back", (*testFence)(n1).Intact)
		}
	})
}

// TestWholeRestartInPause: the API answers without an agent, and the next agent replicates those writes.
func TestWholeRestartInPause(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.mustOrder(api.Order{Verb: api.VerbPause})
		w.until(10*time.Second, "the holder knows", func() bool { return n1.leaseEnd() == lease.Forever })
		n1.shutdown()
		n1.requestFor(10 * time.Second)
		if n := len(n1.acknowledged()); n != 200 {
			t.Errorf("%d of 200 requests are answered", n)
		}
		n1.boot()
		w.until(time.Minute, "n2 has the writes", func() bool { return n1.phase() == lease.Master && n2.copyRevision() == n1.data().last() })
		w.undisturbed()
	})
}
