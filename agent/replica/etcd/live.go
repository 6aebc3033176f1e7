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
	// ringBytes of the newest changes are kept in memory, so that standbys that follow closely cost etcd
	// one watch.
	ringBytes = 4 << 20
	// probeEvery is the interval at which a busy etcd is asked whether it was compacted. API servers do that
	// every five minutes.
	probeEvery = 15 * time.Second
	// maxLeases limits the leases whose time is remembered.
	maxLeases = 4096
)

// live is a running etcd.
type live struct {
	c       *client
	saved   func() (revlog.Notes, error) // the notes beside the database, which etcd has open
	changed chan struct{}                // receives after new changes; capacity 1
	cancel  context.CancelFunc
	ended   chan struct{}
	noGRPC  atomic.Bool // see Reader.Head

	mu      sync.Mutex
	ring    []revlog.Row // the newest changes
	size    int          // of the ring, in bytes
	from    int64        // the ring has every change above this revision
	head    int64        // up to this one
	compact int64
	err     error // why the watch has ended
	ttls    map[int64]int64
}

// Connect returns a Reader for a running etcd. notes returns those that relevo left beside the database.
func Connect(ctx context.Context, e Endpoint, notes func() (revlog.Notes, error)) (*Reader, error) {
	c, err := newClient(e)
	if err != nil {
		return nil, err
	}
	l := &live{c: c, saved: notes, changed: make(chan struct{}, 1), ended: make(chan struct{}), ttls: map[int64]int64{}}
	if l.head, err = c.revision(ctx); err == nil {
		l.from = l.head
		err = l.probe(ctx)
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
	l.c.close()
	return nil
}

// run follows etcd until ctx ends or the watch breaks. Then the reader has to be opened again.
func (l *live) run(ctx context.Context) {
	defer close(l.ended)
	var beside sync.WaitGroup
	beside.Go(func() { l.probeNowAndThen(ctx) })
	beside.Go(func() {
		l.c.waitForStop(ctx)
		l.cancel()
	})
	err := l.c.watch(ctx, l.head+1, func(rows []revlog.Row) bool {
		l.add(rows)
		return true
	})
	l.cancel()
	beside.Wait()
	l.c.close() // an etcd that stops waits for its connections
	l.mu.Lock()
	l.err = err
	l.mu.Unlock()
	l.notify()
}

func (l *live) notify() {
	select {
	case l.changed <- struct{}{}:
	default: // the last one was not received yet
	}
}

// add puts changes into the ring, and drops the oldest.
func (l *live) add(rows []revlog.Row) {
	if len(rows) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range rows {
		l.size += rows[i].Size()
	}
	l.ring, l.head = append(l.ring, rows...), rows[len(rows)-1].ID
	if l.size > ringBytes {
		l.trim()
	}
	l.notify()
}

// trim drops the oldest changes. It has to copy the rest, since streams read the ring without the lock, so it makes
// room for many writes at once. l.mu is held.
func (l *live) trim() {
	drop := 0
	for ; l.size > ringBytes*3/4 && drop < len(l.ring); drop++ {
		l.size -= l.ring[drop].Size()
		l.from = l.ring[drop].ID
	}
	for ; drop < len(l.ring) && l.ring[drop].ID == l.from; drop++ { // the rest of that revision
		l.size -= l.ring[drop].Size()
	}
	l.ring = append(make([]revlog.Row, 0, len(l.ring)), l.ring[drop:]...)
}

// probeNowAndThen looks for compactions as long as etcd is written to.
func (l *live) probeNowAndThen(ctx context.Context) {
	t := time.NewTicker(probeEvery)
	defer t.Stop()
	last := int64(-1)
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		l.mu.Lock()
		head := l.head
		l.mu.Unlock()
		if head != last && l.probe(ctx) == nil {
			last = head
		}
	}
}

// probe finds out how far etcd is compacted. Only a watch that begins too early is told.
func (l *live) probe(ctx context.Context) error {
	l.mu.Lock()
	known := max(l.compact, 1)
	l.mu.Unlock()
	var r rangeReply
	err := l.c.call(ctx, "/v3/kv/range", object{"key": all, "revision": integer(known).text(), "count_only": true}, &r)
	if !errors.Is(err, revlog.ErrCompacted) {
		if l.isEmpty(err) {
			return nil
		}
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	err = l.c.watch(ctx, known, func([]revlog.Row) bool { return true })
	var c compacted
	if !errors.As(err, &c) {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.at > l.compact {
		l.compact = c.at
		l.notify()
	}
	return nil
}

// isEmpty reports whether an error only says that etcd has no revision yet.
func (l *live) isEmpty(err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return err != nil && l.head == 0
}

func (l *live) current() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

func (l *live) position(context.Context) (head, compact int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.head, l.compact), l.compact, l.err
}

func (l *live) notes(context.Context) (revlog.Notes, error) { return l.saved() }

// check has nothing to do: a running etcd looks after its own file.
func (l *live) check(context.Context, bool) error { return nil }

func (l *live) objects(ctx context.Context, at int64) ([]revlog.Row, error) {
	var r rangeReply
	err := l.c.call(ctx, "/v3/kv/range", object{"key": all, "range_end": all, "revision": integer(at).text(), "keys_only": true}, &r)
	if err != nil {
		return nil, l.learn(ctx, err)
	}
	list := make([]revlog.Row, len(r.Kvs))
	for i := range r.Kvs {
		list[i] = r.Kvs[i].row()
	}
	return list, nil
}

func (l *live) fill(ctx context.Context, rows []revlog.Row, at int64) error {
	var ops []object
	for i := range rows {
		ops = append(ops, object{"request_range": object{"key": []byte(rows[i].Name), "revision": integer(at).text()}})
	}
	var r struct {
		Responses []struct {
			Range rangeReply `json:"response_range"`
		} `json:"responses"`
	}
	if err := l.c.call(ctx, "/v3/kv/txn", object{"success": ops}, &r); err != nil {
		return l.learn(ctx, err)
	}
	if len(r.Responses) != len(rows) {
		return fmt.Errorf("etcd gave %d answers to %d questions", len(r.Responses), len(rows))
	}
	for i := range rows {
		kvs := r.Responses[i].Range.Kvs
		if len(kvs) != 1 || int64(kvs[0].Mod) != rows[i].ID {
			return fmt.Errorf("etcd has another %q at revision %d than a moment ago", rows[i].Name, at)
		}
		rows[i] = kvs[0].row()
	}
	return nil
}

// learn notes a compaction that a call has met with.
func (l *live) learn(ctx context.Context, err error) error {
	if errors.Is(err, revlog.ErrCompacted) {
		return errors.Join(err, l.probe(ctx))
	}
	return err
}

func (l *live) changes(ctx context.Context, after int64, f func(revlog.Row) bool) error {
	l.mu.Lock()
	from, head, err := l.from, l.head, l.err
	ring := l.ring
	l.mu.Unlock()
	if err != nil || after >= head {
		return err
	}
	if after < from { // the ring does not go back that far
		more := true
		last := after
		err := l.c.watch(ctx, after+1, func(rows []revlog.Row) bool {
			for i := range rows {
				if last = rows[i].ID; last > from {
					return false
				}
				if more = f(rows[i]); !more {
					return false
				}
			}
			return last < from
		})
		if err != nil || !more {
			return l.learn(ctx, err)
		}
		after = from
	}
	for _, row := range ring[sort.Search(len(ring), func(i int) bool { return ring[i].ID > after }):] {
		if !f(row) {
			return nil
		}
	}
	return nil
}

func (l *live) ttl(ctx context.Context, lease int64) (int64, error) {
	l.mu.Lock()
	ttl, ok := l.ttls[lease]
	l.mu.Unlock()
	if ok {
		return ttl, nil
	}
	var r struct {
		TTL     integer `json:"TTL"`
		Granted integer `json:"grantedTTL"`
	}
	if err := l.c.call(ctx, "/v3/lease/timetolive", object{"ID": integer(lease).text()}, &r); err != nil {
		return 0, err
	}
	ttl = int64(min(max(r.Granted, 0), math.MaxInt32))
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.ttls) >= maxLeases {
		clear(l.ttls)
	}
	l.ttls[lease] = ttl
	return ttl, nil
}
