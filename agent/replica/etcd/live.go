package etcd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/replica/revlog"
)

const (
	// ringBytes is how much of the newest changes is kept in memory, so that all standbys that follow closely share one
	// watch on etcd.
	ringBytes = 4 << 20
	// probeInterval is how often a busy etcd is asked whether it was compacted. API servers compact every five minutes.
	probeInterval = 15 * time.Second
	// maxCachedLeases limits the number of leases whose TTL is cached.
	maxCachedLeases = 4096
)

// live implements database for a running etcd, which it follows with one watch.
type live struct {
	client    *client
	readNotes func() (revlog.Notes, error) // reads the notes file, because etcd has the database locked
	changed   chan struct{}                // receives after new changes; capacity 1
	cancel    context.CancelFunc
	ended     chan struct{} // closed when run has returned
	noGRPC    atomic.Bool   // etcd answers Reader.Head only through the JSON gateway

	mu        sync.Mutex
	ring      []revlog.Row    // the newest changes
	ringSize  int             // of the ring, in bytes
	ringStart int64           // the ring has every change above this revision
	head      int64           // newest revision that the watch has reported
	compact   int64           // compaction mark, as of the last probe
	err       error           // why the watch has ended
	ttls      map[int64]int64 // cached TTL of each lease, in seconds
}

// Connect returns a Reader for a running etcd, which it follows with a watch until the Reader is closed. notes has to
// return what relevo has noted about the database (see revlog.Notes), which cannot be read from the database while etcd
// has it open.
func Connect(ctx context.Context, e Endpoint, notes func() (revlog.Notes, error)) (*Reader, error) {
	c, err := newClient(e)
	if err != nil {
		return nil, err
	}
	l := &live{
		client:    c,
		readNotes: notes,
		changed:   make(chan struct{}, 1),
		ended:     make(chan struct{}),
		ttls:      map[int64]int64{},
	}
	if l.head, err = c.revision(ctx); err == nil {
		l.ringStart = l.head
		err = l.probeCompaction(ctx)
	}
	if err != nil {
		c.close()
		return nil, fmt.Errorf("connect to etcd at %s: %w", e.URL, err)
	}
	ctx, l.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go l.run(ctx)
	return &Reader{db: l}, nil
}

// Head asks a running etcd for its newest revision.
func Head(ctx context.Context, e Endpoint) (int64, error) {
	c, err := newClient(e)
	if err != nil {
		return 0, err
	}
	defer c.close()
	head, err := c.revision(ctx)
	if err != nil {
		return 0, fmt.Errorf("ask etcd at %s for its revision: %w", e.URL, err)
	}
	return head, nil
}

func (l *live) close() error {
	l.cancel()
	<-l.ended
	l.client.close()
	return nil
}

// run watches etcd, and adds its changes to the buffer of recent changes (the ring), until ctx ends, the watch breaks
// or etcd begins to stop. After that, the Reader reports an error and has to be opened again.
func (l *live) run(ctx context.Context) {
	defer close(l.ended)
	var helpers sync.WaitGroup
	helpers.Go(func() { l.probePeriodically(ctx) })
	helpers.Go(func() {
		l.client.waitForStop(ctx)
		l.cancel()
	})
	err := l.client.watch(ctx, l.head+1, func(rows []revlog.Row) bool {
		l.addToRing(rows)
		return true
	})
	l.cancel()
	helpers.Wait()
	l.client.close() // an etcd that stops waits for its connections
	l.mu.Lock()
	l.err = err
	l.mu.Unlock()
	l.notify()
}

// notify signals on the channel of Reader.Changed that there may be new rows. It never blocks.
func (l *live) notify() {
	select {
	case l.changed <- struct{}{}:
	default: // a notification is already pending
	}
}

// addToRing appends rows to the buffer of etcd's recent changes (the ring), drops the oldest if the buffer has grown
// too large, and signals that there are new rows.
func (l *live) addToRing(rows []revlog.Row) {
	if len(rows) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range rows {
		l.ringSize += rows[i].Size()
	}
	l.ring = append(l.ring, rows...)
	l.head = rows[len(rows)-1].ID
	if l.ringSize > ringBytes {
		l.trimRing()
	}
	l.notify()
}

// trimRing drops the oldest revisions from the buffer of recent changes (the ring) until it is at most three quarters
// full. It has to copy the remaining rows, because streams read the ring without the lock, so it makes room for many
// writes at once. The caller holds l.mu.
func (l *live) trimRing() {
	drop := 0
	for ; l.ringSize > ringBytes*3/4 && drop < len(l.ring); drop++ {
		l.ringSize -= l.ring[drop].Size()
		l.ringStart = l.ring[drop].ID
	}
	for ; drop < len(l.ring) && l.ring[drop].ID == l.ringStart; drop++ { // the rest of that revision
		l.ringSize -= l.ring[drop].Size()
	}
	l.ring = append(make([]revlog.Row, 0, len(l.ring)), l.ring[drop:]...)
}

// probePeriodically keeps l.compact up to date until ctx ends, because etcd does not announce compactions. It asks at
// each probeInterval, unless nothing was written since it last asked.
func (l *live) probePeriodically(ctx context.Context) {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	probedHead := int64(-1)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		l.mu.Lock()
		head := l.head
		l.mu.Unlock()
		if head != probedHead && l.probeCompaction(ctx) == nil {
			probedHead = head
		}
	}
}

// probeCompaction updates l.compact. A read at the known mark tells whether etcd was compacted further. If so, a
// watch from there tells how far: etcd reveals its mark only to a watch that begins below it.
func (l *live) probeCompaction(ctx context.Context) error {
	l.mu.Lock()
	known := max(l.compact, 1)
	l.mu.Unlock()
	var reply rangeReply
	err := l.client.call(ctx, "/v3/kv/range", jsonObject{"key": allKeys, "revision": jsonInt(known).decimal(), "count_only": true}, &reply)
	if !errors.Is(err, revlog.ErrCompacted) {
		if l.failedWhileEmpty(err) {
			return nil
		}
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = l.client.watch(ctx, known, func([]revlog.Row) bool { return true })
	var mark compactedError
	if !errors.As(err, &mark) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if mark.revision > l.compact {
		l.compact = mark.revision
		l.notify()
	}
	return nil
}

// failedWhileEmpty reports whether a call failed while etcd had no revision yet, which explains the error.
func (l *live) failedWhileEmpty(err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return err != nil && l.head == 0
}

// checkStillValid returns the error with which the watch on etcd has ended, or nil while it runs.
func (l *live) checkStillValid() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

func (l *live) position(context.Context) (head, compact int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.head, l.compact), l.compact, l.err
}

func (l *live) notes(context.Context) (revlog.Notes, error) { return l.readNotes() }

// check has nothing to do: a running etcd has its file locked, and notices damage itself.
func (l *live) check(context.Context, bool) error { return nil }

// objects asks etcd for the objects that exist at revision at, without their values.
func (l *live) objects(ctx context.Context, at int64) ([]revlog.Row, error) {
	var reply rangeReply
	err := l.client.call(ctx, "/v3/kv/range", jsonObject{"key": allKeys, "range_end": allKeys, "revision": jsonInt(at).decimal(), "keys_only": true}, &reply)
	if err != nil {
		return nil, l.probeIfCompacted(ctx, err)
	}
	list := make([]revlog.Row, len(reply.Kvs))
	for i := range reply.Kvs {
		list[i] = reply.Kvs[i].row()
	}
	return list, nil
}

// fillValues completes rows that have only a revision and a key, by reading these keys as of revision at from etcd, all
// in one transaction.
func (l *live) fillValues(ctx context.Context, rows []revlog.Row, at int64) error {
	var ops []jsonObject
	for i := range rows {
		ops = append(ops, jsonObject{"request_range": jsonObject{"key": []byte(rows[i].Name), "revision": jsonInt(at).decimal()}})
	}
	var reply struct {
		Responses []struct {
			Range rangeReply `json:"response_range"`
		} `json:"responses"`
	}
	if err := l.client.call(ctx, "/v3/kv/txn", jsonObject{"success": ops}, &reply); err != nil {
		return l.probeIfCompacted(ctx, err)
	}
	if len(reply.Responses) != len(rows) {
		return fmt.Errorf("etcd gave %d answers to %d questions", len(reply.Responses), len(rows))
	}
	for i := range rows {
		kvs := reply.Responses[i].Range.Kvs
		if len(kvs) != 1 || int64(kvs[0].Mod) != rows[i].ID {
			return fmt.Errorf("etcd has another %q at revision %d than a moment ago", rows[i].Name, at)
		}
		rows[i] = kvs[0].row()
	}
	return nil
}

// probeIfCompacted returns err. If err says that the requested revision was compacted, it first asks etcd for its new
// compaction mark, so that the caller's retry reads at a revision that still exists.
func (l *live) probeIfCompacted(ctx context.Context, err error) error {
	if errors.Is(err, revlog.ErrCompacted) {
		return errors.Join(err, l.probeCompaction(ctx))
	}
	return err
}

// forEachChange calls visit with each change above the revision after, oldest first, until visit returns false. Recent
// changes come from the buffer in memory (the ring). Older ones are fetched from etcd with a temporary watch.
func (l *live) forEachChange(ctx context.Context, after int64, visit func(revlog.Row) bool) error {
	l.mu.Lock()
	ringStart := l.ringStart
	head := l.head
	err := l.err
	ring := l.ring
	l.mu.Unlock()
	if err != nil || after >= head {
		return err
	}
	if after < ringStart { // the ring does not go back that far
		more := true
		last := after
		err := l.client.watch(ctx, after+1, func(rows []revlog.Row) bool {
			for i := range rows {
				if last = rows[i].ID; last > ringStart {
					return false
				}
				if more = visit(rows[i]); !more {
					return false
				}
			}
			return last < ringStart
		})
		if err != nil || !more {
			return l.probeIfCompacted(ctx, err)
		}
		after = ringStart
	}
	for _, row := range ring[sort.Search(len(ring), func(i int) bool { return ring[i].ID > after }):] {
		if !visit(row) {
			return nil
		}
	}
	return nil
}

// ttl returns the TTL in seconds with which an etcd lease was granted, or 0 if the lease has ended. The result is
// cached, because many objects share a lease.
func (l *live) ttl(ctx context.Context, lease int64) (int64, error) {
	l.mu.Lock()
	ttl, ok := l.ttls[lease]
	l.mu.Unlock()
	if ok {
		return ttl, nil
	}
	var reply struct {
		TTL     jsonInt `json:"TTL"`
		Granted jsonInt `json:"grantedTTL"`
	}
	if err := l.client.call(ctx, "/v3/lease/timetolive", jsonObject{"ID": jsonInt(lease).decimal()}, &reply); err != nil {
		return 0, err
	}
	ttl = int64(min(max(reply.Granted, 0), math.MaxInt32))
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.ttls) >= maxCachedLeases {
		clear(l.ttls)
	}
	l.ttls[lease] = ttl
	return ttl, nil
}
