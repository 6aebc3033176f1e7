package leasefile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// smallTmpfs mounts a file system that only the test's goroutine sees.
func smallTmpfs(t *testing.T) string {
	dir := t.TempDir()
	runtime.LockOSThread() // the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		t.Skipf("SKIPPED: mounting a tmpfs needs root: %v", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// TestFullRun has a log that takes each page that becomes free.
func TestFullRun(t *testing.T) {
	dir := smallTmpfs(t)
	path := filepath.Join(dir, "lease")
	fill := func() {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, "log"), make([]byte, 1<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("fill the file system: %v", err)
		}
	}
	want := Lease{Node: "n1", Term: 1, Deadline: time.Minute, TTL: time.Second, Units: []string{"k3s.service"}}
	fill()
	for range 2 { // the first attempt leaves an empty file
		if Reserve(path) == nil || Write(path, want) == nil {
			t.Fatal("a full file system had room without a reserve")
		}
	}
	if err := errors.Join(os.Remove(filepath.Join(dir, "log")), Reserve(path)); err != nil {
		t.Fatal(err)
	}
	for ; want.Term <= 2; want.Term++ {
		for _, want.Start = range []bool{false, true} {
			fill()
			if err := errors.Join(Reserve(path), Write(path, want), AllowWait(path, true)); err != nil {
				t.Fatal(err)
			}
			if got, err := Read(path); err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("read %+v (%v), want %+v", got, err, want)
			}
		}
		if err := Remove(path); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(path); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("after its removal the lease reads with %v", err)
		}
	}
}
