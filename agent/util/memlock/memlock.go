// Package memlock keeps the memory of this process from being paged out.
//
// Locking a few functions would not do. A goroutine that waits for a page keeps its processor and holds the garbage
// collector up, so it stops all others.
package memlock

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Touched locks each page of code, heap and stacks from its first use on. It reads nothing from the disk. Go still
// returns unused heap to the kernel, by mapping it anew.
func Touched() error {
	// Under a limit, a later allocation would fail and end the process. So only a process that is exempt may succeed.
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit); err != nil {
		return fmt.Errorf("read the limit of locked memory: %w", err)
	}
	if limit.Cur != unix.RLIM_INFINITY {
		if err := unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unix.Rlimit{Max: limit.Max}); err != nil {
			return fmt.Errorf("set the limit of locked memory: %w", err)
		}
	}
	if err := unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE | unix.MCL_ONFAULT); err != nil {
		return fmt.Errorf("lock memory: %w", err)
	}
	return nil
}

// Binary reads and locks the whole binary, so that code which has not run yet needs no disk either.
//
// That does not last. When Linux compacts memory, it may split a large folio of a file, which unmaps its pages although
// they are locked. They can then be evicted until they are used, or until the next call.
func Binary() error {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return err
	}
	binary := "" // the inode of the first file in the address space
	for line := range strings.Lines(string(maps)) {
		var from, to uintptr
		var skipped, inode string
		if _, err := fmt.Sscanf(line, "%x-%x %s %s %s %s", &from, &to, &skipped, &skipped, &skipped, &inode); err != nil {
			return fmt.Errorf("parse /proc/self/maps: %w", err)
		}
		if inode == "0" {
			continue
		}
		if binary = cmp.Or(binary, inode); inode != binary {
			break
		}
		if _, _, errno := unix.Syscall(unix.SYS_MLOCK, from, to-from, 0); errno != 0 {
			return fmt.Errorf("lock the binary: %w", errno)
		}
	}
	return nil
}

// Release undoes [Touched] and [Binary].
func Release() error { return unix.Munlockall() }

// Exempt unlocks the mapping of a file, which may be larger than the host's memory.
func Exempt(address uintptr, size int64) {
	_, _, _ = unix.Syscall(unix.SYS_MUNLOCK, address, uintptr(size), 0) // it fails only for what is not mapped
}
