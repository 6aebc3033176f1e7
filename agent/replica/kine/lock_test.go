package kine

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// TestLockOutlivesAClose: the copy stays locked when this process has opened and closed its file.
func TestLockOutlivesAClose(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	c, err := OpenCopy(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(t.Context())
	for _, when := range []string{"at first", "after a close"} {
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		lock := unix.Flock_t{Type: unix.F_WRLCK}
		if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock); err != nil || lock.Type == unix.F_UNLCK {
			t.Errorf("%s: the copy is not locked: %v", when, err)
		}
		f.Close()
	}
}
