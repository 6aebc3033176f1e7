package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// testStateDisk is the disk with a host's data_dir. The tests on hosts have real ones.
type testStateDisk testHost

func (d *testStateDisk) Check() error {
	d.mu.Lock()
	err := d.stateErr
	d.mu.Unlock()
	(*testData)(d).awaitDisk()
	return err
}

func (d *testStateDisk) Write(context.Context) error { return d.Check() }
func (d *testStateDisk) CompletedWrites() string     { return "" }

// failDisk has the only disk of a host answer with an error. nil repairs it.
func (h *testHost) failDisk(err error) {
	h.w.tell("%s: the disk answers %v", h.name, err)
	h.set(func() {
		h.stateErr = err
		h.refuses = err
		h.unreadable = err == syscall.EIO
	})
}

// freezeDisk has that disk hang, with the processes of the control plane.
func (h *testHost) freezeDisk() (thaw func()) {
	disk := make(chan struct{})
	h.hangDisk(disk)
	freeze := func(frozen bool) {
		h.set(func() {
			h.unreadable = frozen
			h.unkillable = frozen
		})
	}
	freeze(true)
	return func() {
		freeze(false)
		close(disk)
	}
}

// listsOnly waits until the status on h has exactly these problems.
func (h *testHost) listsOnly(want ...api.Code) (s api.Status) {
	h.w.t.Helper()
	defer func() {
		if h.w.t.Failed() {
			h.w.t.Logf("the status has %+v", s.Problems)
		}
	}()
	h.w.until(2*time.Minute, fmt.Sprint("the status lists only ", want), func() bool {
		time.Sleep(time.Second)
		s, _ = h.ask().Status(h.w.t.Context())
		return slices.EqualFunc(s.Problems, want, func(p api.Problem, code api.Code) bool { return p.Code == code })
	})
	return s
}

// TestWholeMasterDiskFails: a standby takes over with each acknowledged write. The last write was committed, and
// cannot be read any more.
func TestWholeMasterDiskFails(t *testing.T) {
	t.Parallel()
	for fault, within := range map[string]time.Duration{"drops off": 20 * time.Second, "hangs": 65 * time.Second} {
		for _, synchronous := range []bool{true, false} {
			t.Run(fmt.Sprint(fault, ", synchronous ", synchronous), func(t *testing.T) {
				founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
					n1, n2 := w.host("n1"), w.host("n2")
					n1.confirmedBy("n2")
					n1.setSynchronous(synchronous)
					n1.requestFor(time.Second)
					repair := func() { n1.failDisk(nil) }
					if fault == "hangs" {
						repair = n1.freezeDisk()
					} else {
						n1.failDisk(syscall.EIO)
					}
					n1.request()
					w.until(within, "n2 takes over", func() bool { return w.master() == "n2" })
					n2.warns("the disk of n1 has failed", n1.dir)
					n2.listsOnly(api.CodeNoFailoverDisk, api.CodeDiskFailed, api.CodeWritesUnprotected)
					if members, _ := n2.ask().Members(t.Context()); !members.Members[0].DiskFailed {
						t.Errorf("the members are %+v", members)
					}
					history, err := n1.ask().History(t.Context())
					if err != nil || fault == "hangs" && history.Changes[0].At.Sub(history.Changes[0].FailedAt).Round(time.Minute) != time.Minute {
						t.Errorf("the outage does not begin with the hang: %+v, %v", history, err)
					}
					repair()
					w.ready("n2", 2)
					if lost := n2.lostFrom(n1); synchronous && (len(lost) > 0 || !n2.notedOfLastChange("no acknowledged write is lost")) {
						t.Errorf("lost: %v; the history has %q", lost, n2.lastChange().Notes)
					}
					if change := n2.lastChange(); !strings.Contains(change.Reason, "its disk has failed") {
						t.Errorf("the reason is %q", change.Reason)
					}
				})
			})
		}
	}
}

func TestWholeStallIsNoDiskFailure(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		for range 3 {
			n1.confirmedBy("n2")
			thaw := n1.freezeDisk()
			n1.request()
			time.Sleep(25 * time.Second)
			thaw()
			n1.answersAll(3 * time.Second)
		}
		w.ready("n1", 1)
	})
}

// TestWholeFailedMasterStays: it serves on while no standby is sound, or too few voters could store the next term.
func TestWholeFailedMasterStays(t *testing.T) {
	t.Parallel()
	for _, other := range []string{"n2", "v3"} {
		t.Run(other, func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				n1 := w.host("n1")
				w.host(other).failDisk(syscall.EROFS)
				n1.warns("the disk of "+other+" has failed", "read-only")
				time.Sleep(10 * time.Second)
				n1.failDisk(syscall.EROFS)
				time.Sleep(2 * time.Minute)
				if master := w.master(); master != "n1" {
					t.Fatalf("the master is %q", master)
				}
				n1.warns("the disk of n1 has failed", "it stays the master")
				w.host(other).failDisk(nil)
				w.follows("n1", 2)
			})
		})
	}
}

func TestWholeVoterDiskFails(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, v3 := w.host("n1"), w.host("v3")
		v3.becomeArbiter()
		v3.failDisk(syscall.EROFS)
		for _, h := range w.hosts {
			if s := h.listsOnly(api.CodeNoFailoverDisk, api.CodeDiskFailed); s.Failover.Possible || s.Quorum.Leader == "v3" {
				t.Errorf("%s says %+v, %+v", h.name, s.Failover, s.Quorum)
			}
		}
		v3.failDisk(nil)
		n1.listsOnly()
		w.ready("n1", 1)
	})
}

func TestWholeReserveReplacesFailedVoter(t *testing.T) {
	founded(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		time.Sleep(time.Minute)
		voter := n1.agent.cluster.VoterNames()[2]
		w.host(voter).failDisk(syscall.EIO)
		w.until(time.Minute, "the reserve votes in its place", func() bool {
			voters := n1.agent.cluster.VoterNames()
			return len(voters) == 3 && !slices.Contains(voters, voter)
		})
		n1.listsOnly(api.CodeDiskFailed)
		n1.crash()
		w.follows("n1", 2)
	})
}

func TestWholeNotifySenderDiskFails(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *world, o *owner) {
		n1 := w.host("n1")
		n1.failDisk(syscall.EROFS)
		if n := o.gets(time.Minute, "n2 took over", "the disk of n1 has failed"); n.Sender == "n1" {
			t.Error("the host with the failed disk has sent it")
		}
		o.getsNothing(4 * time.Minute)
		n1.failDisk(nil)
		o.gets(2*time.Minute, "Resolved: the disk of n1", allWell)
	})
}

func (k *testPods) SetDiskFailed(_ context.Context, node string, failed bool) error {
	k.locked(func() {
		if k.diskFailed[node] != failed {
			k.diskFailed[node] = failed
			k.actions = append(k.actions, fmt.Sprint("taint ", node, " ", failed))
		}
	})
	return nil
}

// TestWholePodsLeaveFailedDisk: the kubelet still renews its lease. The next master removes the taint.
func TestWholePodsLeaveFailedDisk(t *testing.T) {
	whole(t, podHosts, func(t *testing.T, w *world) {
		k := startWithPods(w)
		n1, m4 := w.host("n1"), w.host("m4")
		n1.mustOrder(api.Order{Verb: api.VerbPause})
		m4.failDisk(syscall.EIO)
		time.Sleep(time.Minute)
		if done := k.done(); done != "" {
			t.Errorf("in a pause: %s", done)
		}
		n1.mustOrder(api.Order{Verb: api.VerbResume})
		const evacuated = "taint m4 true, delete m4"
		w.until(time.Minute, evacuated, func() bool { return k.done() == evacuated })
		n1.listsOnly(api.CodeDiskFailed)
		if _, err := n1.order(api.Order{Verb: api.VerbLost, To: "m4"}); err == nil || !strings.Contains(err.Error(), "cut the power of m4") {
			t.Errorf("relevo lost: %v", err)
		}
		n1.mustOrder(api.Order{Verb: api.VerbSwitchover, To: "n2"})
		w.follows("n1", 2)
		m4.failDisk(nil)
		w.until(time.Minute, "the taint goes", func() bool { return k.done() == evacuated+", taint m4 false" })
	})
}
