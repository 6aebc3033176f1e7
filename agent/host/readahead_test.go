package host

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// TestReadAhead reads what there is, in order, and no more than the budget.
func TestReadAhead(t *testing.T) {
	dir := t.TempDir()
	var paths []string
	for name, size := range map[string]int64{"a": 9 << 20, "b": 5 << 20} {
		p := filepath.Join(dir, name)
		if err := os.WriteFile(p, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		paths = append(paths, p)
	}
	missing := filepath.Join(dir, "missing")
	if n := ReadAhead(t.Context(), append([]string{missing}, paths...), 1<<30); n != 14<<20 {
		t.Errorf("read %d bytes", n)
	}
	if n := ReadAhead(t.Context(), paths, 4<<20); n != 4<<20 {
		t.Errorf("read %d bytes on a budget of 4 MiB", n)
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	if n := ReadAhead(over, paths, 1<<30); n != 0 {
		t.Errorf("read %d bytes after the end", n)
	}
}

// TestReadAheadFillsTheCache: the kernel cuts a large request short without an error.
func TestReadAheadFillsTheCache(t *testing.T) {
	const size = 24 << 20
	f, err := os.CreateTemp("/var/tmp", "relevo") // /tmp may be in memory
	if err != nil {
		t.Fatal(err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	_, err = f.Write(make([]byte, size))
	if err := errors.Join(err, f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
		t.Fatal(err)
	}
	pages, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(pages)
	cached := func() int {
		in := make([]byte, size/os.Getpagesize())
		if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&pages[0])), size, uintptr(unsafe.Pointer(&in[0]))); errno != 0 {
			t.Fatal(errno)
		}
		return bytes.Count(in, []byte{1}) * os.Getpagesize()
	}
	if cached() > size/2 {
		t.Skip("/var/tmp keeps its files in memory")
	}
	ReadAhead(t.Context(), []string{f.Name()}, size)
	// A disk may finish its reads in any order, and mincore counts no page that is still on its way. A request that is cut
	// short leaves out most of each step.
	if n := cached(); n < size*9/10 {
		t.Errorf("%d of %d bytes are in the cache", n, size)
	}
}
