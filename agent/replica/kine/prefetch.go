package kine

import (
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"
)

// SQLite checks a tree from its last page to its first, one read for each. The kernel does not read ahead backwards, and
// an SD card then delivers a quarter of its speed. Reading the whole file first would need as much free memory, and with
// mmap a failing card would end the agent. So the reads of a check are observed, and their surroundings prefetched.

const (
	// prefetchRequest is the kernel's default of read_ahead_kb, to which it may cut a request down.
	prefetchRequest = 128 << 10
	chunkBytes      = 4 * prefetchRequest
	// recentReads is the number of reads after which those of each chunk are counted anew.
	recentReads = 1024
	// denseReads in one chunk cost a card as much as the whole chunk. The pages of an index lie further apart.
	denseReads = 32
	// sequentialReads cover half of a chunk.
	sequentialReads = 64
)

// prefetchPlan decides which chunks of a file to prefetch.
type prefetchPlan struct {
	mu     sync.Mutex
	seen   map[int64]bool
	recent map[int64]int
	reads  int
}

func newPrefetchPlan() *prefetchPlan {
	return &prefetchPlan{seen: map[int64]bool{}, recent: map[int64]int{}}
}

// next returns the chunks to prefetch before a read. Each is prefetched at its first use. It may have left the cache by
// a later use, but only dense reads fetch it again: scattered ones would read a large file many times.
func (p *prefetchPlan) next(offset int64) []int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reads++
	if p.reads%recentReads == 0 {
		clear(p.recent)
	}
	chunk := offset / chunkBytes
	p.recent[chunk]++
	switch {
	case !p.seen[chunk], p.recent[chunk] == denseReads:
		p.seen[chunk] = true
		return []int64{chunk}
	case p.recent[chunk] == sequentialReads: // the card reads on while SQLite computes
		return []int64{max(0, chunk-1), chunk + 1}
	}
	return nil
}

var (
	prefetchPlans sync.Map     // by fileID
	prefetching   atomic.Int32 // the number of checks under way
)

// prefetch speeds up the reads of a database until stop is called.
func prefetch(path string) (stop func()) {
	id, err := identify(path)
	if err != nil {
		return func() {}
	}
	plan := newPrefetchPlan()
	prefetchPlans.Store(id, plan)
	prefetching.Add(1)
	return func() {
		prefetching.Add(-1)
		prefetchPlans.CompareAndDelete(id, plan)
	}
}

func beforeRead(fd int, offset int64) {
	var stat unix.Stat_t
	if prefetching.Load() == 0 || unix.Fstat(fd, &stat) != nil {
		return
	}
	plan, found := prefetchPlans.Load(fileID{uint64(stat.Dev), uint64(stat.Ino)})
	if !found {
		return
	}
	for _, chunk := range plan.(*prefetchPlan).next(offset) {
		for at := chunk * chunkBytes; at < (chunk+1)*chunkBytes; at += prefetchRequest {
			_ = unix.Fadvise(fd, at, prefetchRequest, unix.FADV_WILLNEED) // only a hint
		}
	}
}

func observedPread(tls *libc.TLS, fd int32, buf uintptr, size libc.Tsize_t, offset libc.Toff_t) libc.Tssize_t {
	beforeRead(int(fd), offset)
	return libc.Xpread(tls, fd, buf, size, offset)
}

// init replaces pread by xSetSystemCall of SQLite's VFS. The translated C has each pointer as a uintptr, and that of
// a function is Go's function value.
func init() {
	tls := libc.NewTLS()
	defer tls.Close()
	name, err := libc.CString("pread")
	if err != nil {
		return
	}
	defer libc.Xfree(tls, name)
	address := sqlite3.Xsqlite3_vfs_find(tls, 0)
	vfs := *(**sqlite3.Tsqlite3_vfs)(unsafe.Pointer(&address))
	if vfs == nil {
		return
	}
	setSystemCall := *(*func(tls *libc.TLS, vfs, name, call uintptr) int32)(unsafe.Pointer(&vfs.FxSetSystemCall))
	call := observedPread
	setSystemCall(tls, address, name, *(*uintptr)(unsafe.Pointer(&call)))
}
