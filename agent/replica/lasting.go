package replica

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/lost"
	"relevo.dev/relevo/agent/replica/revlog"
)

// A lasting write has to be on a disk before it is acknowledged. The others are nearly all that an idle cluster writes,
// and flushing each would wear an SD card out.

// isLasting reports whether a row is a write that nobody repeats by itself.
func isLasting(row revlog.Row) bool {
	housekeeping := strings.HasPrefix(row.Name, revlog.CompactKey) || kine.IsGap(row) || etcd.IsLease(row)
	return !housekeeping && !lost.IsNoise(row.Name)
}

// newestLasting returns the revision of the last lasting write among rows; 0 = there is none.
func newestLasting(rows []revlog.Row) int64 {
	for _, row := range slices.Backward(rows) {
		if isLasting(row) {
			return row.ID
		}
	}
	return 0
}

const (
	// scanRows and scanWait limit the search for lasting writes. What is not searched counts as one.
	scanRows = 1000
	scanWait = 50 * time.Millisecond
)

// lastingScan remembers how far a datastore has been searched for lasting writes.
type lastingScan struct {
	mu      sync.Mutex
	reader  Reader
	upTo    int64
	lasting int64
}

// Revision returns a head that covers every write which the datastore has acknowledged. The streams send up to it
// without their usual delay. No lasting write is newer than lasting, which is 0 if there was none since the last jump
// of the revisions.
func (s *Source) Revision(ctx context.Context) (head, lasting int64, err error) {
	r, _, why := s.current()
	if r == nil || r.Current() != nil { // the answers of the API cannot wait for the next heartbeat
		s.reopenNow(ctx)
		r, _, why = s.current()
	}
	if r == nil {
		return 0, 0, why
	}
	if head, err = r.Head(ctx); err != nil {
		s.noteDamage(err)
		return 0, 0, err
	}
	if _, tells := r.(notifier); !tells && s.lastHead.Swap(head) != head {
		s.wakeStreams()
	}
	return head, s.lastingUpTo(ctx, r, head), nil
}

// lastingUpTo returns the newest lasting write up to head, or head if that cannot be found out at once.
func (s *Source) lastingUpTo(ctx context.Context, r Reader, head int64) int64 {
	scan := &s.scan
	scan.mu.Lock()
	defer scan.mu.Unlock()
	if scan.reader != r {
		scan.reader, scan.upTo, scan.lasting = r, 0, 0
		if forks, _ := r.Forks(ctx); len(forks) > 0 { // without them it only searches more
			scan.upTo = forks[len(forks)-1].Gap
		}
	}
	for scan.upTo < head {
		rows := s.nextRows(ctx, r, scan.upTo, head)
		if len(rows) == 0 {
			scan.upTo, scan.lasting = head, head
			break
		}
		scan.upTo = rows[len(rows)-1].ID
		scan.lasting = max(scan.lasting, newestLasting(rows))
	}
	return min(scan.lasting, head)
}

// nextRows returns some of the rows after a revision, or none if they are too many, compacted or unreadable.
func (s *Source) nextRows(ctx context.Context, r Reader, after, head int64) []revlog.Row {
	if head-after > scanRows {
		return nil
	}
	var late <-chan time.Time
	for {
		_, wake, _ := s.current()
		b, err := r.Batch(ctx, after)
		if err != nil || b.Compact > after {
			return nil
		}
		if _, watches := r.(notifier); len(b.Rows) > 0 || !watches {
			return b.Rows
		}
		if late == nil { // etcd's watch brings the rows a moment after their revision is known
			late = time.After(scanWait)
		}
		select {
		case <-wake:
		case <-late:
			return nil
		}
	}
}

// Flush returns when all that the datastore has acknowledged is on the disk, which may take for ever. etcd has seen to
// that itself.
func (s *Source) Flush() error {
	if path := s.path(); path != "" {
		return kine.Flush(path)
	}
	return nil
}
