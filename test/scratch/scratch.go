// Package scratch gives tests of file systems their directories and seeds.
package scratch

import (
	"os"
	"strconv"
	"testing"
)

// InMemory returns a directory on tmpfs, where flushing the file system does not wait for the writes of other tests.
func InMemory(t testing.TB) string { return below(t, "/dev/shm") }

// OnDisk returns a directory that is not on tmpfs, as /tmp may be.
func OnDisk(t testing.TB) string { return below(t, "/var/tmp") }

func below(t testing.TB, parent string) string {
	dir, err := os.MkdirTemp(parent, "relevo-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Seeds returns how many seeds a random test tries: $SEEDS, or else usual.
func Seeds(usual uint64) uint64 {
	if n, err := strconv.ParseUint(os.Getenv("SEEDS"), 10, 64); err == nil {
		return n
	}
	return usual
}
