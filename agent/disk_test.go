package agent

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

	"relevo.dev/relevo/agent/api"
)

// TestWholeBadDisk: a master steps down if its disk refuses writes, and also if the disk hangs without an
// error. Its API seems well then, since reads are answered from memory.
func TestWholeBadDisk(t *testing.T) {
	for name, bad := range map[string]struct {
		is  func(d *testDisk)
		why string
	}{
		"refuses": {func(d *testDisk) { d.refuses = syscall.EROFS }, "its disk has failed: /nowhere refuses a write: read-only file system"},
		"hangs":   {func(d *testDisk) { d.hangs = make(chan struct{}) }, "its disk has failed: /nowhere has not answered"},
	} {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
				n1 := w.host("n1")
				n1.mu.Lock()
				bad.is(&n1.testDisk)
				hangs := n1.hangs
				n1.mu.Unlock()
				if hangs != nil {
					defer close(hangs)
				}
				w.until(15*time.Minute, "n1 steps down", func() bool { return w.master() != "n1" })
				m := w.follows("n1", 2)
				if r := m.lastChange().Reason; !strings.Contains(r, bad.why) {
					t.Errorf("the reason is %q", r)
				}
			})
		})
	}
}

// TestWholeTwoSlowDisks: the disk of whichever host is the master is slow under the load. The two candidates
// do not hand the term to and fro until the limit of failovers is reached.
func TestWholeTwoSlowDisks(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		comesBack := n1.agent.monitor.Writing() // the disk is slow until it is called
		w.until(10*time.Minute, "n1 steps down", func() bool { return w.master() == "n2" })
		comesBack(nil)
		w.ready("n2", 2)
		n2.agent.monitor.Writing()
		time.Sleep(20 * time.Minute)
		w.ready("n2", 2)
		n2.crash()
		w.follows("n2", 3)
	})
}

// TestWholeDiskNearlyFull: a master whose disk is almost full steps down within seconds, while it can still
// store what it acknowledges.
func TestWholeDiskNearlyFull(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.fill(40 << 20)
		time.Sleep(time.Minute)
		w.ready("n1", 1)
		rev, err := n1.write()
		if err != nil {
			t.Fatal(err)
		}
		n1.fill(20 << 20)
		begin := time.Now()
		w.until(15*time.Second, "n1 steps down", func() bool { return w.master() != "n1" })
		t.Logf("left after %v", time.Since(begin))
		m := w.follows("n1", 2)
		if !hasRow(m.own.Rows, rev) {
			t.Error("what n1 acknowledged is lost")
		}
		if r := m.lastChange().Reason; !strings.Contains(r, "says of itself: the file system of its datastore has 20 MB left of 1073 MB") && !strings.Contains(r, "for 1s it has said") {
			t.Errorf("the reason is %q", r)
		}
	})
}

// TestWholeDiskNearlyFullAlone: the same master stays if there is no standby, and the status warns until
// there is twice the space.
func TestWholeDiskNearlyFullAlone(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		w.host("n2").crash()
		w.until(time.Minute, "no failover is possible", func() bool {
			s, err := n1.ask().Status(t.Context())
			return err == nil && !s.Failover.Possible
		})
		told := func() bool {
			s, err := n1.ask().Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.Why, "does not store") })
		}
		n1.fill(1 << 20)
		w.until(30*time.Second, "the status warns", told)
		time.Sleep(2 * time.Minute)
		if m := w.master(); m != "n1" {
			t.Fatalf("the master is %q", m)
		}
		n1.fill(30 << 20)
		time.Sleep(30 * time.Second)
		if !told() {
			t.Error("the status stops warning at 30 MiB")
		}
		n1.fill(60 << 20)
		w.until(30*time.Second, "the status stops warning", func() bool { return !told() })
	})
}

// TestWholeHangingMaster: a master whose disk hangs has stopped, and cannot tell up to which revision it had
// all data. It gives the term back all the same.
func TestWholeHangingMaster(t *testing.T) {
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		disk := make(chan struct{})
		defer close(disk)
		w.host("n1").hangDisk(disk)
		if _, err := w.host("n3").order(api.Order{Verb: api.VerbStepDown, Force: true}); err != nil {
			t.Fatal(err)
		}
		w.follows("n1", 2)
	})
}

// TestWholeDiskReadOnlyAtStart: an agent whose card is read-only does not end, since systemd would start it
// again and again. It takes part when the card can be written.
func TestWholeDiskReadOnlyAtStart(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	whole(t, "n1", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.mountReadOnly(n1.dir + "-disk")
		opened := make(chan error, 1)
		a := n1.newAgent()
		go func() { opened <- a.open(t.Context()) }()
		time.Sleep(time.Hour)
		select {
		case err := <-opened:
			t.Fatalf("the agent went on: %v", err)
		default:
		}
		if err := unix.Mount("", n1.dir, "", unix.MS_REMOUNT, ""); err != nil {
			t.Fatal(err)
		}
		if err := <-opened; err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- a.run(ctx) }()
		w.until(time.Minute, "n1 is the arbiter", func() bool { return a.cluster.Quorum.IsLeader() })
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if err := n1.newAgent().awaitDisk(ctx); err != nil {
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
		"after a while":      {time.Hour, diskRetry},
		"from the beginning": {0, oldMountTries * diskRetry},
	} {
		t.Run(name, func(t *testing.T) {
			whole(t, "n1", func(t *testing.T, w *world) {
				n1, disk := w.host("n1"), w.host("n1").dir+"-disk"
				n1.mountReadOnly(disk)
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
				err := n1.newAgent().open(ctx)
				if err == nil || !strings.Contains(err.Error(), "systemd starts it again") || !strings.Contains(err.Error(), "`sudo mount -o remount,rw "+n1.dir+"`") {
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
func (h *testHost) mountReadOnly(disk string) {
	h.w.t.Helper()
	if err := errors.Join(os.Mkdir(disk, 0o700), unix.Mount("disk", disk, "tmpfs", 0, "")); err != nil {
		h.w.t.Fatal(err)
	}
	h.w.t.Cleanup(func() {
		_ = unix.Unmount(h.dir, unix.MNT_DETACH) // it may not be mounted yet
		_ = unix.Unmount(disk, unix.MNT_DETACH)
	})
	h.w.copyDisk(h.dir, disk)
	err := errors.Join(unix.Mount("", disk, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""), unix.Mount(disk, h.dir, "", unix.MS_BIND, ""))
	if err != nil {
		h.w.t.Fatal(err)
	}
}
