package memlock

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func lockedMB(t *testing.T) (mb int) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/smaps_rollup")
	if err == nil {
		_, rest, _ := strings.Cut(string(text), "Locked:")
		_, err = fmt.Sscan(rest, &mb)
	}
	if err != nil {
		t.Fatal(err)
	}
	return mb >> 10
}

// TestLock: the heap is locked as it grows and still shrinks, and a mapped file can be left out. Without the right to lock,
// nothing is locked.
func TestLock(t *testing.T) {
	const size = 64 << 20
	if err := Touched(); err != nil {
		if !errors.Is(err, unix.EPERM) || lockedMB(t) > 0 {
			t.Fatalf("%v, and %d MB are locked", err, lockedMB(t))
		}
		return
	}
	if err := Binary(); err != nil {
		t.Fatal(err)
	}
	touch := func(b []byte) {
		for i := 0; i < len(b); i += 4096 {
			b[i] = 1
		}
	}
	heap := make([]byte, size)
	touch(heap)
	if mb := lockedMB(t); mb < size>>20 {
		t.Errorf("with a large heap %d MB are locked", mb)
	}
	runtime.KeepAlive(heap)
	debug.FreeOSMemory()

	mapped, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	Exempt(reflect.ValueOf(mapped).Pointer(), size)
	touch(mapped)
	if mb := lockedMB(t); mb == 0 || mb >= size>>21 {
		t.Errorf("after the heap has shrunk, and with an exempt mapping, %d MB are locked", mb)
	}
	if err := Release(); err != nil || lockedMB(t) > 0 {
		t.Errorf("after the release %d MB are locked: %v", lockedMB(t), err)
	}
}

// TestBinaryAgain: a second call brings back pages that the kernel has unmapped in spite of the lock.
func TestBinaryAgain(t *testing.T) {
	if err := Binary(); err != nil {
		if !errors.Is(err, unix.EPERM) && !errors.Is(err, unix.ENOMEM) {
			t.Fatal(err)
		}
		t.Skip("this user may not lock that much memory")
	}
	defer Release()
	from, to, _ := mappedCode(t)
	if _, _, errno := unix.Syscall(unix.SYS_MADVISE, from, to-from, unix.MADV_DONTNEED_LOCKED); errno != 0 {
		t.Skipf("this kernel cannot unmap locked pages on request: %v", errno)
	}
	if _, _, absent := mappedCode(t); absent == 0 {
		t.Fatal("no page was unmapped, so the test proves nothing")
	}
	if err := Binary(); err != nil {
		t.Fatal(err)
	}
	if _, _, absent := mappedCode(t); absent > 0 {
		t.Errorf("%d kB of the code are still unmapped", absent)
	}
}

// mappedCode returns the addresses of this program's code, and how many kB of it are not mapped.
func mappedCode(t *testing.T) (from, to uintptr, absentKB int) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	fields := regexp.MustCompile(`(?ms)^(\w+-\w+) r-xp .*?^Rss: +(\d+)`).FindSubmatch(text)
	if fields == nil {
		t.Fatalf("no code is among the mappings:\n%s", text)
	}
	var presentKB int
	if _, err := fmt.Sscanf(fmt.Sprintf("%s %s", fields[1], fields[2]), "%x-%x %d", &from, &to, &presentKB); err != nil {
		t.Fatal(err)
	}
	return from, to, int(to-from)>>10 - presentKB
}
