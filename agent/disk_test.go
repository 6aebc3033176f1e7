package agent_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/whole"
)

// TestWholeBadDisk: a master steps down if its disk refuses writes, and also if the disk hangs without an
// error. Its API seems well then, since reads are answered from memory.
func TestWholeBadDisk(t *testing.T) {
	for name, bad := range map[string]struct {
		is  func(d *whole.Disk)
		why string
	}{
		"refuses": {func(d *whole.Disk) { d.Refuses = syscall.EROFS }, "its disk has failed: /nowhere refuses a write: read-only file system"},
		"hangs":   {func(d *whole.Disk) { d.Hangs = make(chan struct{}) }, "its disk has failed: /nowhere has not answered"},
	} {
		t.Run(name, func(t *testing.T) {
			whole.Founded(t, "n1 n2 n3", func(t *testing.T, w *whole.World) {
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

// TestWholeTwoSlowDisks: the disk of whichever host is the master is slow under the load. The two candidates
// do not hand the term to and fro until the limit of failovers is reached.
func TestWholeTwoSlowDisks(t *testing.T) {
	whole.Founded(t, "n1 n2 v3", func(t *testing.T, w *whole.World) {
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

// TestWholeDiskNearlyFull: a master whose disk is almost full steps down within seconds, while it can still
// store what it acknowledges.
func TestWholeDiskNearlyFull(t *testing.T) {
	whole.Founded(t, "n1 n2 n3", func(t *testing.T, w *whole.World) {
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
		if !whole.HasRow(m.OwnData.Rows, rev) {
			t.Error("what n1 acknowledged is lost")
		}
		if r := m.LastChange().Reason; !strings.Contains(r, "says of itself: the file system of its datastore has 20 MB left of 1073 MB") && !strings.Contains(r, "for 1s it has said") {
			t.Errorf("the reason is %q", r)
		}
	})
}

// TestWholeDiskNearlyFullAlone: the same master stays if there is no standby, and the status warns until
// there is twice the space.
func TestWholeDiskNearlyFullAlone(t *testing.T) {
	whole.Founded(t, "n1 n2 v3", func(t *testing.T, w *whole.World) {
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

// TestWholeHangingMaster: a master whose disk hangs has stopped, and cannot tell up to which revision it had
// all data. It gives the term back all the same.
func TestWholeHangingMaster(t *testing.T) {
	whole.Founded(t, "n1 n2 n3", func(t *testing.T, w *whole.World) {
		disk := make(chan struct{})
		defer close(disk)
		w.Host("n1").HangDisk(disk)
		if _, err := w.Host("n3").Order(api.Order{Verb: api.VerbStepDown, Force: true}); err != nil {
			t.Fatal(err)
		}
		w.Follows("n1", 2)
	})
}

// TestWholeDiskReadOnlyAtStart: an agent whose card is read-only does not end, since systemd would start it
// again and again. It takes part when the card can be written.
func TestWholeDiskReadOnlyAtStart(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	whole.Run(t, "n1", func(t *testing.T, w *whole.World) {
		n1 := w.Host("n1")
		mountReadOnly(n1, n1.Dir+"-disk")
		opened := make(chan error, 1)
		a := n1.NewAgent()
		go func() { opened <- a.Open(t.Context()) }()
		time.Sleep(time.Hour)
		select {
		case err := <-opened:
			t.Fatalf("the agent went on: %v", err)
		default:
		}
		if err := unix.Mount("", n1.Dir, "", unix.MS_REMOUNT, ""); err != nil {
			t.Fatal(err)
		}
		if err := <-opened; err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- a.Run(ctx) }()
		w.Until(time.Minute, "n1 is the arbiter", func() bool { return a.Cluster.Quorum.IsLeader() })
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if err := n1.NewAgent().AwaitDisk(ctx); err != nil {
			t.Errorf("a disk that can be written: %v", err)
		}
	})
}

// TestWholeDiskWritableElsewhere: an agent whose own mount stays read-only ends when the disk can be written,
// so that systemd starts it with a fresh view. Where the disk never was read-only, it is in no hurry.
func TestWholeDiskWritableElsewhere(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	for name, c := range map[string]struct {
		readOnly time.Duration // how long the disk itself refuses writes
		within   time.Duration // of that the agent ends
	}{
		"after a while":      {time.Hour, agent.DiskRetry},
		"from the beginning": {0, agent.OldMountTries * agent.DiskRetry},
	} {
		t.Run(name, func(t *testing.T) {
			whole.Run(t, "n1", func(t *testing.T, w *whole.World) {
				n1, disk := w.Host("n1"), w.Host("n1").Dir+"-disk"
				mountReadOnly(n1, disk)
				writable := time.Now().Add(c.readOnly)
				remount := func() {
					if err := unix.Mount("", disk, "", unix.MS_REMOUNT, ""); err != nil {
						t.Error(err)
					}
				}
				if c.readOnly == 0 {
					remount()
				} else {
					time.AfterFunc(c.readOnly, remount)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
				defer cancel()
				err := n1.NewAgent().Open(ctx)
				if err == nil || !strings.Contains(err.Error(), "systemd starts it again") || !strings.Contains(err.Error(), "`sudo mount -o remount,rw "+n1.Dir+"`") {
					t.Errorf("the agent ends with %v", err)
				}
				if took := time.Since(writable); took < 0 || took > c.within {
					t.Errorf("it ends %v after the disk could be written, want %v at most", took, c.within)
				}
			})
		})
	}
}

// mountReadOnly puts the files of this host on a file system that is mounted read-only twice: at disk, as on
// the host, and at the place where the agent sees them.
func mountReadOnly(h *whole.Host, disk string) {
	h.World.T.Helper()
	if err := errors.Join(os.Mkdir(disk, 0o700), unix.Mount("disk", disk, "tmpfs", 0, "")); err != nil {
		h.World.T.Fatal(err)
	}
	h.World.T.Cleanup(func() {
		_ = unix.Unmount(h.Dir, unix.MNT_DETACH) // it may not be mounted yet
		_ = unix.Unmount(disk, unix.MNT_DETACH)
	})
	h.World.CopyDisk(h.Dir, disk)
	err := errors.Join(unix.Mount("", disk, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""), unix.Mount(disk, h.Dir, "", unix.MS_BIND, ""))
	if err != nil {
		h.World.T.Fatal(err)
	}
}
