package health

import (
	"context"
	"errors"
	"path"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/health/storage"
)

// minProbeInterval is the shortest time between two probes: 144 writes of 4 KiB a day. With the blocks
// of the journal and an erase block for each, a card writes some tens of MB a day.
const minProbeInterval = 10 * time.Minute

// writeStats measures the agent's durable writes.
type writeStats struct {
	mu        sync.Mutex
	nextID    int
	inFlight  map[int]time.Duration // when each began
	slowest   time.Duration         // since the last round
	completed bool                  // a write has ended since the last round
	count     float64
	failed    float64
}

// Writing records the beginning of a durable write. The caller calls done when the write has
// ended. A write that never ends is noticed, too.
//
// Writes with fsync show best how slow a disk is. But an agent that writes only to measure
// would wear out the card of an idle host. So the monitor measures the writes that happen
// anyway: those of the agent, here, and those of all programs, as the kernel counts them
// (WriteSeconds and FlushSeconds of a [Drive]). Config.Probe adds writes for people who want to
// know about an idle disk.
func (m *Monitor) Writing() (done func(error)) {
	stats := &m.writes
	now := m.cfg.Clock()
	stats.mu.Lock()
	defer stats.mu.Unlock()
	if stats.inFlight == nil {
		stats.inFlight = map[int]time.Duration{}
	}
	id := stats.nextID
	stats.nextID++
	stats.inFlight[id] = now
	return func(err error) {
		now := m.cfg.Clock()
		stats.mu.Lock()
		defer stats.mu.Unlock()
		began, ok := stats.inFlight[id]
		if !ok {
			return // called twice
		}
		delete(stats.inFlight, id)
		stats.slowest = max(stats.slowest, now-began)
		stats.completed = true
		stats.count++
		// A full disk is another condition, which statfs reports more reliably.
		if err != nil && !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
			stats.failed++
		}
	}
}

// idle reports whether no write is under way. A probe behind one that hangs would show nothing.
func (w *writeStats) idle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.inFlight) == 0
}

// collectWrites reports the agent's slowest durable write since the previous round, including those still in flight.
func (m *Monitor) collectWrites(_ context.Context, r *Report) error {
	now := m.cfg.Clock()
	stats := &m.writes
	stats.mu.Lock()
	defer stats.mu.Unlock()
	slowest := stats.slowest
	for _, began := range stats.inFlight {
		slowest = max(slowest, now-began)
	}
	if stats.completed || len(stats.inFlight) > 0 {
		r.Writes.Slowest = Of(slowest.Seconds())
	}
	stats.slowest = 0
	stats.completed = false
	r.Writes.Count = Of(stats.count)
	r.Writes.Failed = Of(stats.failed)
	return nil
}

// probeDisk overwrites one block, and waits until it is on the disk.
func (m *Monitor) probeDisk() {
	done := m.Writing()
	done(storage.TryWrite(path.Join("/", m.cfg.Root, m.cfg.DataDir)))
}
