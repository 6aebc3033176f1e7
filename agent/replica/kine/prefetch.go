package kine

import (
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
	"modernc.org/libc"
	sqlite3 "modernc.org/sqlite/lib"
)

// SQLite checks a tree from its last page to its first, with one read for each. The kernel does not read ahead
// backwards, and an SD card then delivers a quarter of its speed. Reading the whole file first would need as much
// free memory as the file is large, and with mmap a failing card would end the agent. So this file observes the reads
// of a check, and has the kernel prefetch the chunk around each.

const (
	// prefetchRequest is the kernel's default of read_ahead_kb, to which it may cut a request down.
	prefetchRequest = 128 << 10
	chunkBytes      = 4 * prefetchRequest
	// recentReads is the number of reads after which the counts per chunk are reset.
	recentReads = 1024
	// denseReads is the number of reads in one chunk that cost a card as much as reading the whole chunk. The pages of
	// an index lie further apart.
	denseReads = 32
	// sequentialReads is the number of reads that cover half of a chunk, which indicates a sequential scan.
	sequentialReads = 64
)

// prefetchPlan decides which chunks of a file to prefetch.
type prefetchPlan struct {
	mu     sync.Mutex
	seen   map[int64]bool // the chunks that were prefetched
	recent map[int64]int  // the number of recent reads in each chunk
	reads  int
}

func newPrefetchPlan() *prefetchPlan {
	return &prefetchPlan{seen: map[int64]bool{}, recent: map[int64]int{}}
}

// next counts a read at offset, and returns the chunks to prefetch before it. A chunk is prefetched at its first use.
// It may have left the cache by a later use, but only dense reads fetch it again: otherwise scattered reads would
// read a large file many times.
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
	case p.recent[chunk] == sequentialReads: // fetch the neighbours, so that the card reads on while SQLite computes
		return []int64{max(0, chunk-1), chunk + 1}
	}
	return nil
}

var (
	prefetchPlans sync.Map     // by fileID
	prefetching   atomic.Int32 // the number of checks under way
)

// startPrefetching speeds up SQLite's reads of the database at path until stop is called.
func startPrefetching(path string) (stop func()) {
	id, err := fileIDOf(path)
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

// prefetchAround asks the kernel for the chunks that the file's plan wants before a read at offset. It does nothing
// for a file that is not being checked.
func prefetchAround(fd int, offset int64) {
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

// observedPread replaces pread for SQLite (see init). During an integrity check it has the kernel prefetch the part of
// the file around each read, which is several times faster on an SD card.
func observedPread(tls *libc.TLS, fd int32, buf uintptr, size libc.Tsize_t, offset libc.Toff_t) libc.Tssize_t {
	prefetchAround(int(fd), offset)
	return libc.Xpread(tls, fd, buf, size, offset)
}

// init makes SQLite call observedPread instead of pread, through xSetSystemCall of its VFS. In the C that was
// translated to Go, each pointer is a uintptr, and a function pointer holds a Go function value.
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
