package integration

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestBadDisk: a master steps down if its disk refuses writes, and also if the disk hangs without an
// error. Its API seems well then, since reads are answered from memory.
func TestBadDisk(t *testing.T) {
	for name, bad := range map[string]struct {
		is  func(d *testcluster.Disk)
		why string
	}{
		"refuses": {func(d *testcluster.Disk) { d.Refuses = syscall.EROFS }, "its disk has failed: /nowhere refuses a write: read-only file system"},
		"hangs":   {func(d *testcluster.Disk) { d.Hangs = make(chan struct{}) }, "its disk has failed: /nowhere has not answered"},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
				n1 := w.Host("n1")
				n1.Mu.Lock()
				bad.is(&n1.Disk)
				hangs := n1.Hangs
				n1.Mu.Unlock()
				if hangs != nil {
					defer close(hangs)
				}
				w.Until(15*time.Minute, "n1 steps down", func() bool { return w.Master() != "n1" })
				m := w.Follows("n1", 2)
				if r := m.LastChange().Reason; !strings.Contains(r, bad.why) {
					t.Errorf("the reason is %q", r)
				}
			})
		})
	}
}

// TestTwoSlowDisks: the disk of whichever host is the master is slow under the load. The two candidates
// do not hand the term to and fro until the limit of failovers is reached.
func TestTwoSlowDisks(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		comesBack := n1.Agent.Monitor.Writing() // the disk is slow until it is called
		w.Until(10*time.Minute, "n1 steps down", func() bool { return w.Master() == "n2" })
		comesBack(nil)
		w.Ready("n2", 2)
		n2.Agent.Monitor.Writing()
		time.Sleep(20 * time.Minute)
		w.Ready("n2", 2)
		n2.Crash()
		w.Follows("n2", 3)
	})
}

// TestDiskNearlyFull: a master whose disk is almost full steps down within seconds, while it can still
// store what it acknowledges.
func TestDiskNearlyFull(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Fill(40 << 20)
		time.Sleep(time.Minute)
		w.Ready("n1", 1)
		rev, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		n1.Fill(20 << 20)
		begin := time.Now()
		w.Until(15*time.Second, "n1 steps down", func() bool { return w.Master() != "n1" })
		t.Logf("left after %v", time.Since(begin))
		m := w.Follows("n1", 2)
		if !testcluster.HasRow(m.OwnData.Rows, rev) {
			t.Error("what n1 acknowledged is lost")
		}
		if r := m.LastChange().Reason; !strings.Contains(r, "says of itself: the file system of its datastore has 20 MB left of 1073 MB") && !strings.Contains(r, "for 1s it has said") {
			t.Errorf("the reason is %q", r)
		}
	})
}

// TestDiskNearlyFullAlone: the same master stays if there is no standby, and the status warns until
// there is twice the space.
func TestDiskNearlyFullAlone(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		w.Host("n2").Crash()
		w.Until(time.Minute, "no failover is possible", func() bool {
			s, err := n1.Ask().Status(t.Context())
			return err == nil && !s.Failover.Possible
		})
		told := func() bool {
			s, err := n1.Ask().Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.Why, "does not store") })
		}
		n1.Fill(1 << 20)
		w.Until(30*time.Second, "the status warns", told)
		time.Sleep(2 * time.Minute)
		if m := w.Master(); m != "n1" {
			t.Fatalf("the master is %q", m)
		}
		n1.Fill(30 << 20)
		time.Sleep(30 * time.Second)
		if !told() {
			t.Error("the status stops warning at 30 MiB")
		}
		n1.Fill(60 << 20)
		w.Until(30*time.Second, "the status stops warning", func() bool { return !told() })
	})
}

// TestHangingMaster: a master whose disk hangs has stopped, and cannot tell up to which revision it had
// all data. It gives the term back all the same.
func TestHangingMaster(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		disk := make(chan struct{})
		defer close(disk)
		w.Host("n1").HangDisk(disk)
		if _, err := w.Host("n3").Order(api.Order{Verb: api.VerbStepDown, Force: true}); err != nil {
			t.Fatal(err)
		}
		w.Follows("n1", 2)
	})
}
