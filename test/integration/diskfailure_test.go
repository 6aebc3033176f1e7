package integration

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// freezeDisk has that disk hang, with the processes of the control plane.
func freezeDisk(h *testcluster.Host) (thaw func()) {
	disk := make(chan struct{})
	h.HangDisk(disk)
	freeze := func(frozen bool) {
		h.Set(func() {
			h.Unreadable = frozen
			h.Unkillable = frozen
		})
	}
	freeze(true)
	return func() {
		freeze(false)
		close(disk)
	}
}

// TestMasterDiskFails: a standby takes over with each acknowledged write. The last write was committed, and
// cannot be read any more.
func TestMasterDiskFails(t *testing.T) {
	t.Parallel()
	for fault, within := range map[string]time.Duration{"drops off": 20 * time.Second, "hangs": 65 * time.Second} {
		for _, synchronous := range []bool{true, false} {
			t.Run(fmt.Sprint(fault, ", synchronous ", synchronous), func(t *testing.T) {
				testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
					n1, n2 := w.Host("n1"), w.Host("n2")
					confirmedBy(n1, "n2")
					n1.SetSynchronous(synchronous)
					n1.RequestFor(time.Second)
					repair := func() { n1.FailDisk(nil) }
					if fault == "hangs" {
						repair = freezeDisk(n1)
					} else {
						n1.FailDisk(syscall.EIO)
					}
					n1.Request()
					w.Until(within, "n2 takes over", func() bool { return w.Master() == "n2" })
					warns(n2, "the disk of n1 has failed", n1.Dir)
					n2.ListsOnly(api.CodeNoFailoverDisk, api.CodeDiskFailed, api.CodeWritesUnprotected)
					if members, _ := n2.Ask().Members(t.Context()); !members.Members[0].DiskFailed {
						t.Errorf("the members are %+v", members)
					}
					history, err := n1.Ask().History(t.Context())
					if err != nil || fault == "hangs" && history.Changes[0].At.Sub(history.Changes[0].FailedAt).Round(time.Minute) != time.Minute {
						t.Errorf("the outage does not begin with the hang: %+v, %v", history, err)
					}
					repair()
					w.Ready("n2", 2)
					if lost := n2.LostFrom(n1); synchronous && (len(lost) > 0 || !notedOfLastChange(n2, "no acknowledged write is lost")) {
						t.Errorf("lost: %v; the history has %q", lost, n2.LastChange().Notes)
					}
					if change := n2.LastChange(); !strings.Contains(change.Reason, "its disk has failed") {
						t.Errorf("the reason is %q", change.Reason)
					}
				})
			})
		}
	}
}

func TestStallIsNoDiskFailure(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		for range 3 {
			confirmedBy(n1, "n2")
			thaw := freezeDisk(n1)
			n1.Request()
			time.Sleep(25 * time.Second)
			thaw()
			answersAll(n1, 3*time.Second)
		}
		w.Ready("n1", 1)
	})
}

// TestFailedMasterStays: it serves on while no standby is sound, or too few voters could store the next term.
func TestFailedMasterStays(t *testing.T) {
	t.Parallel()
	for _, other := range []string{"n2", "v3"} {
		t.Run(other, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1 := w.Host("n1")
				w.Host(other).FailDisk(syscall.EROFS)
				warns(n1, "the disk of "+other+" has failed", "read-only")
				time.Sleep(10 * time.Second)
				n1.FailDisk(syscall.EROFS)
				time.Sleep(2 * time.Minute)
				if master := w.Master(); master != "n1" {
					t.Fatalf("the master is %q", master)
				}
				warns(n1, "the disk of n1 has failed", "it stays the master")
				w.Host(other).FailDisk(nil)
				w.Follows("n1", 2)
			})
		})
	}
}

func TestVoterDiskFails(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, v3 := w.Host("n1"), w.Host("v3")
		v3.BecomeArbiter()
		v3.FailDisk(syscall.EROFS)
		for _, h := range w.Hosts {
			if s := h.ListsOnly(api.CodeNoFailoverDisk, api.CodeDiskFailed); s.Failover.Possible || s.Quorum.Leader == "v3" {
				t.Errorf("%s says %+v, %+v", h.Name, s.Failover, s.Quorum)
			}
		}
		v3.FailDisk(nil)
		n1.ListsOnly()
		w.Ready("n1", 1)
	})
}

func TestReserveReplacesFailedVoter(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		time.Sleep(time.Minute)
		voter := n1.Agent.Cluster.VoterNames()[2]
		w.Host(voter).FailDisk(syscall.EIO)
		w.Until(time.Minute, "the reserve votes in its place", func() bool {
			voters := n1.Agent.Cluster.VoterNames()
			return len(voters) == 3 && !slices.Contains(voters, voter)
		})
		n1.ListsOnly(api.CodeDiskFailed)
		n1.Crash()
		w.Follows("n1", 2)
	})
}
