package replica

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/replica/revlog"
)

// A lasting write has to be on a disk before it is acknowledged. The other writes, mainly Leases and Events, are nearly
// all that an idle cluster writes, and flushing each of them would wear out an SD card.

// isLasting reports whether a row is a lasting write: one that no program would repeat by itself if it were lost.
// Leases, Events and the datastore's own housekeeping are not lasting.
func isLasting(row revlog.Row) bool {
	housekeeping := strings.HasPrefix(row.Name, revlog.CompactKey) || kine.IsGap(row) || etcd.IsLease(row)
	rewrittenAnyway := lost.IsRoutineKey(row.Name) // Leases, Events and the like
	return !housekeeping && !rewrittenAnyway
}

// newestLasting returns the revision of the last lasting write among rows, or 0 if there is none.
func newestLasting(rows []revlog.Row) int64 {
	for _, row := range slices.Backward(rows) {
		if isLasting(row) {
			return row.ID
		}
	}
	return 0
}

const (
	// scanRows and scanWait limit the search for lasting writes. A row that is not examined counts as lasting.
	scanRows = 1000
	scanWait = 50 * time.Millisecond
)

// lastingScan remembers how far a datastore has been searched for lasting writes.
type lastingScan struct {
	mu      sync.Mutex
	reader  Reader
	upTo    int64
	lasting int64
	guessed atomic.Int64 // the highest revision that was returned without being seen to be a lasting write
}

// Revision tells what a standby has to confirm before the API may answer. head is the datastore's newest revision,
// which covers every acknowledged write. No lasting write (see isLasting) is newer than lasting, which is 0 if there
// was none since the revisions last jumped ahead, as at a promotion. Revision also wakes the streams, so that they send
// new rows without their usual delay.
func (s *Source) Revision(ctx context.Context) (head, lasting int64, err error) {
	reader, _, why := s.readerState()
	if reader == nil || reader.CheckStillValid() != nil { // API responses cannot wait until Run reopens at the next heartbeat
		s.reopenNow(ctx)
		reader, _, why = s.readerState()
	}
	if reader == nil {
		return 0, 0, why
	}
	if head, err = reader.Head(ctx); err != nil {
		s.noteDamage(err)
		return 0, 0, err
	}
	// A reader that announces new rows wakes the streams by itself.
	if _, notifies := reader.(notifier); !notifies && s.lastHead.Swap(head) != head {
		s.wakeStreams()
	}
	return head, s.lastingUpTo(ctx, reader, head), nil
}

// lastingUpTo returns the revision of the newest lasting write up to head. It examines only the rows that are new since
// its last call. If they cannot be read at once, it returns head, which is the safe answer.
func (s *Source) lastingUpTo(ctx context.Context, r Reader, head int64) int64 {
	scan := &s.scan
	scan.mu.Lock()
	defer scan.mu.Unlock()
	// The datastore was reopened, so start over, at the last jump of its revisions.
	if scan.reader != r {
		scan.reader = r
		scan.upTo = 0
		scan.lasting = 0
		if forks, _ := r.Forks(ctx); len(forks) > 0 { // after an error the search merely starts earlier
			scan.upTo = forks[len(forks)-1].Gap
		}
	}
	for scan.upTo < head {
		rows := s.nextRows(ctx, r, scan.upTo, head)
		// The rows could not be examined, so any of them may be a lasting write.
		if len(rows) == 0 {
			scan.upTo = head
			scan.lasting = head
			scan.guessed.Store(max(scan.guessed.Load(), head))
			break
		}
		scan.upTo = rows[len(rows)-1].ID
		scan.lasting = max(scan.lasting, newestLasting(rows))
	}
	if scan.lasting > head {
		scan.guessed.Store(max(scan.guessed.Load(), head))
	}
	return min(scan.lasting, head)
}

// nextRows returns the next batch of rows above the revision after, for the search for lasting writes. It returns nil
// if more than scanRows revisions lie before head, or if the rows are compacted, unreadable or late.
func (s *Source) nextRows(ctx context.Context, r Reader, after, head int64) []revlog.Row {
	if head-after > scanRows {
		return nil
	}
	var timeout <-chan time.Time
	for {
		_, wake, _ := s.readerState()
		batch, err := r.Batch(ctx, after)
		if err != nil || batch.Compact > after {
			return nil
		}
		if _, notifies := r.(notifier); len(batch.Rows) > 0 || !notifies {
			return batch.Rows
		}
		if timeout == nil { // etcd's watch brings the rows a moment after their revision is known
			timeout = time.After(scanWait)
		}
		select {
		case <-wake:
		case <-timeout:
			return nil
		}
	}
}

// IsLasting reports whether a revision that [Source.Revision] has returned as lasting is that of a lasting write, and not
// merely an upper limit.
func (s *Source) IsLasting(revision int64) bool { return revision > s.scan.guessed.Load() }

// SetAnswered has the streams tell the standbys that no lasting write above revision has been acknowledged, or with 0
// that any may have been. See [revlog.Progress].
func (s *Source) SetAnswered(revision int64) { s.answered.Store(revision) }

// Flush waits until all writes that the datastore has acknowledged are on the disk. It has no time limit. For etcd it
// does nothing, because etcd flushes before it acknowledges, and exits if that fails.
func (s *Source) Flush(ctx context.Context) error {
	if s.flusher.Path == "" {
		return nil
	}
	return s.flusher.Flush(ctx)
}
