package agent_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/test/testcluster"
)

// TestDiskReadOnlyAtStart: an agent whose card is read-only does not end, since systemd would start it
// again and again. It takes part when the card can be written.
func TestDiskReadOnlyAtStart(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	testcluster.Run(t, "n1", func(t *testing.T, w *testcluster.World) {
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

// TestDiskWritableElsewhere: an agent whose own mount stays read-only ends when the disk can be written,
// so that systemd starts it with a fresh view. Where the disk never was read-only, it is in no hurry.
func TestDiskWritableElsewhere(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	for name, c := range map[string]struct {
		readOnly time.Duration // how long the disk itself refuses writes
		within   time.Duration // of that the agent ends
	}{
		"after a while":      {time.Hour, agent.DiskRetry},
		"from the beginning": {0, agent.StaleMountTries * agent.DiskRetry},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1", func(t *testing.T, w *testcluster.World) {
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
func mountReadOnly(h *testcluster.Host, disk string) {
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
