package etcd

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"slices"
	"sort"
	"sync"
	"time"

	"relevo.dev/relevo/agent/replica/revlog"
)

// database is what a Reader needs of a database of etcd. Live and File have it.
//
// A compaction at a revision removes every entry that was superseded or deleted by then. It takes a while,
// so a database may still have such entries; nobody returns them.
type database interface {
	// position returns the newest revision, and that up to which the database is compacted.
	position(ctx context.Context) (head, compact int64, err error)
	// objects lists the objects as they were at a revision that is not compacted beyond, without their
	// values and leases: since 3.7 etcd does not tell these for many objects at once.
	objects(ctx context.Context, at int64) ([]revlog.Row, error)
	// fill completes some of these rows.
	fill(ctx context.Context, rows []revlog.Row, at int64) error
	// changes calls f with each row above a revision that is not compacted beyond, in their order, until
	// f returns false.
	changes(ctx context.Context, after int64, f func(r revlog.Row) bool) error
	// ttl returns the time of a lease in seconds; 0 if it has ended.
	ttl(ctx context.Context, lease int64) (int64, error)
	notes(ctx context.Context) (revlog.Notes, error)
	// current returns an error if this is not the control plane's present database any more.
	current() error
	check(ctx context.Context, full bool) error
	close() error
}

// Schema is that of every etcd 3. The entries have been the same since 3.0.
var Schema = revlog.Schema{NameType: "etcd"}

// Reader reads a database of etcd, by the revisions of its entries.
type Reader struct {
	db database

	mu   sync.Mutex
	at   int64 // revision of list
	list []revlog.Row
	used time.Time // when list was asked for last
	// names has the objects of one or two revisions, see byName.
	names map[int64]map[string]revlog.Row
}

// Current returns an error if there is another database now.
func (r *Reader) Current() error { return r.db.current() }

// Close ends the use of the database.
func (r *Reader) Close() error { return r.db.close() }

// Changed receives when there may be new rows. It is nil if the reader cannot tell.
func (r *Reader) Changed() <-chan struct{} {
	if l, ok := r.db.(*live); ok {
		return l.changed
	}
	return nil
}

// Schema returns the layout.
func (r *Reader) Schema(context.Context) (revlog.Schema, error) { return Schema, nil }

// Check checks the whole file, if etcd does not have it open.
func (r *Reader) Check(ctx context.Context, full bool) error { return r.db.check(ctx, full) }

// Marks returns the newest revision and the compaction mark.
func (r *Reader) Marks(ctx context.Context) (m revlog.Marks, err error) {
	m.Head, m.Compact, err = r.db.position(ctx)
	m.Compacts, m.Seq = []revlog.CompactRow{{Revision: m.Compact}}, m.Head
	return m, err
}

// Forks returns the jumps of the revisions in this history, oldest first.
func (r *Reader) Forks(ctx context.Context) ([]revlog.Fork, error) {
	n, err := r.db.notes(ctx)
	return n.Forks, err
}

// objects returns the objects at a revision, ordered by revision and name. A copy from the beginning asks
// for the same list again and again.
func (r *Reader) objects(ctx context.Context, at int64) ([]revlog.Row, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer func() { r.used = time.Now() }()
	if r.at == at && r.list != nil {
		return r.list, nil
	}
	r.list = nil // before the next one takes memory
	list, err := r.db.objects(ctx, at)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list, func(a, b revlog.Row) int { return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Name, b.Name)) })
	r.at, r.list = at, append(make([]revlog.Row, 0, len(list)), list...)
	return r.list, nil
}

// keepList is how long the list of objects stays without being used. Another standby may be copying it.
const keepList = 10 * time.Second

// forget drops the list of objects, which nobody needs once the copies have caught up. It does not wait for one
// that is being made.
func (r *Reader) forget() {
	if !r.mu.TryLock() {
		return
	}
	defer r.mu.Unlock()
	if time.Since(r.used) > keepList {
		r.at, r.list = 0, nil
	}
}

// above returns the rows above a revision.
func above(list []revlog.Row, revision int64) []revlog.Row {
	return list[sort.Search(len(list), func(i int) bool { return list[i].ID > revision }):]
}

// fillAtOnce is the number of values that are read with one request.
const fillAtOnce = 16

// Batch returns the rows above a revision, about MaxBatchRows or MaxBatchBytes of them. All rows of one
// revision come together.
func (r *Reader) Batch(ctx context.Context, after int64) (b revlog.Batch, err error) {
	for range maxTries {
		if b, err = r.batch(ctx, after); !errors.Is(err, revlog.ErrCompacted) {
			break
		}
	}
	if err != nil {
		return revlog.Batch{}, fmt.Errorf("read etcd: %w", err)
	}
	return b, nil
}

// maxTries limits how often a read begins again after a compaction.
const maxTries = 5

func (r *Reader) batch(ctx context.Context, after int64) (b revlog.Batch, err error) {
	if b.Head, b.Compact, err = r.db.position(ctx); err != nil {
		return b, err
	}
	if after < b.Compact {
		list, err := r.objects(ctx, b.Compact)
		if err != nil {
			return b, err
		}
		if b.Rows, err = r.page(ctx, above(list, after), b.Compact); err != nil {
			return b, err
		}
	} else {
		r.forget()
	}
	if len(b.Rows) == 0 {
		size := 0
		err := r.db.changes(ctx, max(after, b.Compact), func(row revlog.Row) bool {
			if n := len(b.Rows); n > 0 && b.Rows[n-1].ID != row.ID && (n >= revlog.MaxBatchRows || size >= revlog.MaxBatchBytes) {
				return false
			}
			b.Rows = append(b.Rows, row)
			size += row.Size()
			return true
		})
		if err != nil {
			return b, err
		}
	}
	if n := len(b.Rows); n > 0 {
		b.Head = max(b.Head, b.Rows[n-1].ID)
		b.More = b.Rows[n-1].ID < b.Head
	}
	b.Rows, err = r.withLeases(ctx, b.Rows)
	return b, err
}

// page completes the first rows of a list.
func (r *Reader) page(ctx context.Context, list []revlog.Row, at int64) (page []revlog.Row, err error) {
	for size := 0; len(list) > 0 && len(page) < revlog.MaxBatchRows && size < revlog.MaxBatchBytes; {
		n := min(fillAtOnce, len(list))
		for n < len(list) && list[n].ID == list[n-1].ID {
			n++
		}
		part := slices.Clone(list[:n])
		if err := r.db.fill(ctx, part, at); err != nil {
			return nil, err
		}
		for i := range part {
			size += part[i].Size()
		}
		page, list = append(page, part...), list[n:]
	}
	return page, nil
}

// withLeases adds the leases that rows name.
func (r *Reader) withLeases(ctx context.Context, rows []revlog.Row) ([]revlog.Row, error) {
	var leases []revlog.Row
	for i := range rows {
		id := rows[i].Lease.Int64
		if id == 0 || slices.ContainsFunc(leases, func(l revlog.Row) bool { return l.Lease.Int64 == id }) {
			continue
		}
		ttl, err := r.db.ttl(ctx, id)
		if err != nil {
			return nil, err
		}
		if ttl > 0 {
			leases = append(leases, leaseRow(rows[0].ID, id, ttl))
		}
	}
	return append(leases, rows...), nil
}

// Survivors lists the objects with after < revision <= upTo that were left by the compaction. All of one
// revision come together.
func (r *Reader) Survivors(ctx context.Context, after, upTo, compact int64, limit int) (list []revlog.Survivor, done bool, err error) {
	_, now, err := r.db.position(ctx)
	if err != nil {
		return nil, false, fmt.Errorf("read etcd: %w", err)
	}
	if now != compact {
		return nil, false, revlog.ErrCompacted
	}
	objects, err := r.objects(ctx, compact)
	if err != nil {
		return nil, false, fmt.Errorf("read etcd: %w", err)
	}
	for _, row := range above(objects, after) {
		if row.ID > upTo {
			break
		}
		list = append(list, survivor(row))
		if len(list) > limit {
			last := list[len(list)-1].ID
			for len(list) > 0 && list[len(list)-1].ID == last {
				list = list[:len(list)-1]
			}
			return list, false, nil
		}
	}
	return list, true, nil
}

// survivor describes a row as objects lists it.
func survivor(r revlog.Row) revlog.Survivor {
	r.Lease = number(0)
	return revlog.Survivor{ID: r.ID, Meta: r.Meta()}
}

// Anchor returns one of the newest rows at or below a revision; ok is false if there is none.
func (r *Reader) Anchor(ctx context.Context, atMost int64) (a revlog.Anchor, ok bool, err error) {
	for range maxTries {
		var row revlog.Row
		if row, ok, err = r.newest(ctx, atMost); !errors.Is(err, revlog.ErrCompacted) {
			if err == nil && ok {
				a = revlog.Anchor{ID: row.ID, Sum: row.Sum()}
				err = row.CheckValues() // a standby would take damage for another history
			}
			break
		}
	}
	if err != nil {
		return a, false, fmt.Errorf("read etcd: %w", err)
	}
	return a, ok, nil
}

func (r *Reader) newest(ctx context.Context, atMost int64) (row revlog.Row, ok bool, err error) {
	head, compact, err := r.db.position(ctx)
	if err != nil || atMost == 0 {
		return row, false, err
	}
	if atMost = min(atMost, head); atMost > compact {
		err := r.db.changes(ctx, atMost-1, func(c revlog.Row) bool { row, ok = c, true; return false })
		return row, ok, err
	}
	list, err := r.objects(ctx, compact)
	if err != nil {
		return row, false, err
	}
	list = list[:len(list)-len(above(list, atMost))]
	if len(list) == 0 {
		return row, false, nil
	}
	one := []revlog.Row{list[len(list)-1]}
	err = r.db.fill(ctx, one, compact)
	return one[0], true, err
}

// Answer answers a query of a comparison. What must be equal on both sides are the objects at the
// revision At, and each change after it.
func (r *Reader) Answer(ctx context.Context, q revlog.Query) (revlog.Reply, error) {
	if err := q.Valid(); err != nil {
		return revlog.Reply{}, err
	}
	s := revlog.NewSummer(q)
	n, err := r.db.notes(ctx)
	s.Reply.Partial = n.Cluster != "" && !n.Complete
	if err == nil {
		err = r.position(ctx, s)
	}
	if err == nil && s.Reply.Compact <= q.At && q.UpTo > q.After {
		if err = r.sum(ctx, q, s); err == nil {
			err = r.position(ctx, s)
		}
	}
	if errors.Is(err, revlog.ErrCompacted) {
		err = r.position(ctx, s)
	}
	if err != nil {
		return revlog.Reply{}, fmt.Errorf("read etcd: %w", err)
	}
	if q.UpTo == q.After {
		s.Reply.Sums = nil
		return s.Reply, nil
	}
	return s.Finish(), nil
}

func (r *Reader) position(ctx context.Context, s *revlog.Summer) (err error) {
	s.Reply.Head, s.Reply.Compact, err = r.db.position(ctx)
	return err
}

func (r *Reader) sum(ctx context.Context, q revlog.Query, s *revlog.Summer) error {
	add := func(row *revlog.Row) {
		s.Add(row.ID, []byte(row.Name), func(h hash.Hash, buf []byte) []byte {
			sum := row.Sum()
			buf = append(binary.BigEndian.AppendUint64(buf[:0], uint64(row.ID)), sum[:]...)
			h.Write(buf)
			return buf
		})
	}
	if q.After < q.At {
		list, err := r.objects(ctx, q.At)
		if err != nil {
			return err
		}
		list = above(list, q.After)
		list = list[:len(list)-len(above(list, min(q.At, q.UpTo)))]
		for len(list) > 0 && !s.Reply.More {
			part, err := r.page(ctx, list, q.At)
			if err != nil {
				return err
			}
			for i := range part {
				add(&part[i])
			}
			list = list[len(part):]
		}
	}
	if q.UpTo <= q.At || s.Reply.More {
		return nil
	}
	return r.db.changes(ctx, max(q.After, q.At), func(row revlog.Row) bool {
		if row.ID > q.UpTo {
			return false
		}
		add(&row)
		return !s.Reply.More
	})
}
