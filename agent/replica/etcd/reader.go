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

// database is a Reader's source of entries. live, file and killedMember implement it.
//
// A compaction at a revision removes every entry that was superseded or deleted by then. That takes a while, so a
// file may still hold such entries. No method returns them.
type database interface {
	// position returns the newest revision, and the revision up to which the database is compacted.
	position(ctx context.Context) (head, compact int64, err error)
	// objects lists the objects as they were at a revision, which must not be below the compaction mark. The rows lack
	// values and leases: since 3.7, etcd does not return these for many objects at once.
	objects(ctx context.Context, at int64) ([]revlog.Row, error)
	// fillValues adds the values and leases to rows that objects returned for the same revision.
	fillValues(ctx context.Context, rows []revlog.Row, at int64) error
	// forEachChange calls visit with each row above revision after, oldest first, until visit returns false. after must
	// not be below the compaction mark.
	forEachChange(ctx context.Context, after int64, visit func(row revlog.Row) bool) error
	// ttl returns the TTL of a lease in seconds, or 0 if the lease has ended.
	ttl(ctx context.Context, lease int64) (int64, error)
	notes(ctx context.Context) (revlog.Notes, error)
	// checkStillValid returns an error if the file was replaced, or if the watch on etcd has ended.
	checkStillValid() error
	check(ctx context.Context, full bool) error
	close() error
}

// Schema is the schema of every etcd 3: the format of the entries has not changed since 3.0.
var Schema = revlog.Schema{NameType: "etcd"}

// Reader reads a database of etcd, by the revisions of its entries.
type Reader struct {
	db database

	mu            sync.Mutex
	cachedAt      int64 // revision of cachedObjects
	cachedObjects []revlog.Row
	cacheUsed     time.Time // when cachedObjects was last requested
	// nameIndexes has the objects of one or two revisions, see objectsByName.
	nameIndexes map[int64]map[string]revlog.Row
}

// CheckStillValid returns an error if the Reader has to be opened again: its file was replaced, or its watch on etcd
// has ended.
func (r *Reader) CheckStillValid() error { return r.db.checkStillValid() }

// Close ends the use of the database.
func (r *Reader) Close() error { return r.db.close() }

// Changed returns a channel that receives when there may be new rows. It returns nil unless the Reader follows a
// running etcd.
func (r *Reader) Changed() <-chan struct{} {
	if l, ok := r.db.(*live); ok {
		return l.changed
	}
	return nil
}

// Schema returns the schema of etcd, which is a constant.
func (r *Reader) Schema(context.Context) (revlog.Schema, error) { return Schema, nil }

// Check looks for damage in the file; see checkDatabase for full. It does nothing for a running etcd.
func (r *Reader) Check(ctx context.Context, full bool) error { return r.db.check(ctx, full) }

// Marks returns the newest revision and the compaction mark. The other two fields describe kine's table, and merely
// repeat these values for etcd.
func (r *Reader) Marks(ctx context.Context) (marks revlog.Marks, err error) {
	marks.Head, marks.Compact, err = r.db.position(ctx)
	marks.CompactRows = []revlog.CompactRow{{Revision: marks.Compact}}
	marks.HighestUsedID = marks.Head
	return marks, err
}

// Forks returns the places at which relevo made this datastore's revisions jump ahead, as at a promotion, oldest first.
func (r *Reader) Forks(ctx context.Context) ([]revlog.Fork, error) {
	n, err := r.db.notes(ctx)
	return n.Forks, err
}

// objects returns the objects at a revision, ordered by revision and name. It caches the list, because a standby that
// copies from the beginning needs it for each batch.
func (r *Reader) objects(ctx context.Context, at int64) ([]revlog.Row, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer func() { r.cacheUsed = time.Now() }()
	if r.cachedAt == at && r.cachedObjects != nil {
		return r.cachedObjects, nil
	}
	r.cachedObjects = nil // free the old list before the new one takes memory
	list, err := r.db.objects(ctx, at)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list, func(a, b revlog.Row) int { return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Name, b.Name)) })
	r.cachedAt = at
	r.cachedObjects = append(make([]revlog.Row, 0, len(list)), list...)
	return r.cachedObjects, nil
}

// objectCacheTTL is how long the cached list of objects is kept after its last use. Another standby may still be
// copying it.
const objectCacheTTL = 10 * time.Second

// dropIdleCache frees the cached list of objects if it was not used lately: it is not needed once the standbys have
// caught up. It does nothing while a list is being read, so as not to wait for that.
func (r *Reader) dropIdleCache() {
	if !r.mu.TryLock() {
		return
	}
	defer r.mu.Unlock()
	if time.Since(r.cacheUsed) > objectCacheTTL {
		r.cachedAt = 0
		r.cachedObjects = nil
	}
}

// rowsAbove returns the rows above a revision, from a list that is ordered by revision.
func rowsAbove(list []revlog.Row, revision int64) []revlog.Row {
	return list[sort.Search(len(list), func(i int) bool { return list[i].ID > revision }):]
}

// valuesPerRequest is the number of values that are read with one request.
const valuesPerRequest = 16

// Batch returns the rows above a revision, about MaxBatchRows or MaxBatchBytes of them. All rows of one revision come
// together. If a compaction removes the revision that is being read, Batch tries again, which then starts from the new
// compaction mark.
func (r *Reader) Batch(ctx context.Context, after int64) (batch revlog.Batch, err error) {
	for range maxReadAttempts {
		if batch, err = r.readBatch(ctx, after); !errors.Is(err, revlog.ErrCompacted) {
			break
		}
	}
	if err != nil {
		return revlog.Batch{}, fmt.Errorf("read etcd: %w", err)
	}
	return batch, nil
}

// maxReadAttempts limits how often a read begins again at the new mark after a compaction.
const maxReadAttempts = 5

// readBatch is one attempt of Batch. Below the compaction mark there is no history, so it returns the objects that
// exist at the mark. Once those are exhausted, it returns the changes after the mark.
func (r *Reader) readBatch(ctx context.Context, after int64) (batch revlog.Batch, err error) {
	if batch.Head, batch.Compact, err = r.db.position(ctx); err != nil {
		return batch, err
	}
	if after < batch.Compact {
		list, err := r.objects(ctx, batch.Compact)
		if err != nil {
			return batch, err
		}
		if batch.Rows, err = r.loadFirstRows(ctx, rowsAbove(list, after), batch.Compact); err != nil {
			return batch, err
		}
	} else {
		r.dropIdleCache()
	}
	if len(batch.Rows) == 0 {
		size := 0
		err := r.db.forEachChange(ctx, max(after, batch.Compact), func(row revlog.Row) bool {
			n := len(batch.Rows)
			startsRevision := n > 0 && batch.Rows[n-1].ID != row.ID
			full := n >= revlog.MaxBatchRows || size >= revlog.MaxBatchBytes
			if startsRevision && full {
				return false
			}
			batch.Rows = append(batch.Rows, row)
			size += row.Size()
			return true
		})
		if err != nil {
			return batch, err
		}
	}
	if n := len(batch.Rows); n > 0 {
		batch.Head = max(batch.Head, batch.Rows[n-1].ID)
		batch.More = batch.Rows[n-1].ID < batch.Head
	}
	batch.Rows, err = r.withLeases(ctx, batch.Rows)
	return batch, err
}

// loadFirstRows returns the first rows of list with their values loaded: about as many as fit into a batch, and always
// all rows of a revision. list is a part of the objects that exist at revision at, which Reader.objects lists without
// values.
func (r *Reader) loadFirstRows(ctx context.Context, list []revlog.Row, at int64) (page []revlog.Row, err error) {
	for size := 0; len(list) > 0 && len(page) < revlog.MaxBatchRows && size < revlog.MaxBatchBytes; {
		n := min(valuesPerRequest, len(list))
		for n < len(list) && list[n].ID == list[n-1].ID {
			n++
		}
		part := slices.Clone(list[:n])
		if err := r.db.fillValues(ctx, part, at); err != nil {
			return nil, err
		}
		for i := range part {
			size += part[i].Size()
		}
		page = append(page, part...)
		list = list[n:]
	}
	return page, nil
}

// withLeases returns rows, preceded by one extra row for each unexpired etcd lease that they refer to. A lease is not a
// change of a key, so it would not reach the replica otherwise.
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

// Survivors lists the objects with after < revision <= upTo that the compaction at revision compact has left, so that a
// standby can delete all others. It returns at most limit of them, and never a part of a revision; done is false if
// more remain. The error is revlog.ErrCompacted if etcd has been compacted further since.
func (r *Reader) Survivors(ctx context.Context, after, upTo, compact int64, limit int) (list []revlog.Survivor, done bool, err error) {
	_, currentCompact, err := r.db.position(ctx)
	if err != nil {
		return nil, false, fmt.Errorf("read etcd: %w", err)
	}
	if currentCompact != compact {
		return nil, false, revlog.ErrCompacted
	}
	objects, err := r.objects(ctx, compact)
	if err != nil {
		return nil, false, fmt.Errorf("read etcd: %w", err)
	}
	for _, row := range rowsAbove(objects, after) {
		if row.ID > upTo {
			break
		}
		list = append(list, survivorOf(row))
		if len(list) > limit {
			splitRevision := list[len(list)-1].ID
			for len(list) > 0 && list[len(list)-1].ID == splitRevision {
				list = list[:len(list)-1]
			}
			return list, false, nil
		}
	}
	return list, true, nil
}

// survivorOf returns the revision and checksum by which master and standby identify a row that a compaction has left.
// The checksum leaves out the lease, which database.objects does not return.
func survivorOf(r revlog.Row) revlog.Survivor {
	r.Lease = nullIfZero(0)
	return revlog.Survivor{ID: r.ID, MetaChecksum: r.MetaChecksum()}
}

// Anchor returns the revision and checksum of one of the newest rows at or below a revision; ok is false if there is
// none. Two databases that both have this row share their history. If a compaction interrupts the read, Anchor tries
// again from the new compaction mark.
func (r *Reader) Anchor(ctx context.Context, atMost int64) (anchor revlog.Anchor, ok bool, err error) {
	for range maxReadAttempts {
		var row revlog.Row
		if row, ok, err = r.newestRow(ctx, atMost); !errors.Is(err, revlog.ErrCompacted) {
			if err == nil && ok {
				anchor = revlog.Anchor{ID: row.ID, Sum: row.Sum()}
				err = row.CheckValues() // a standby would mistake a damaged row for a different history
			}
			break
		}
	}
	if err != nil {
		return anchor, false, fmt.Errorf("read etcd: %w", err)
	}
	return anchor, ok, nil
}

// newestRow returns a row of the newest revision at or below atMost, with its value. At or below the compaction mark,
// only the objects that exist at the mark count.
func (r *Reader) newestRow(ctx context.Context, atMost int64) (row revlog.Row, ok bool, err error) {
	head, compact, err := r.db.position(ctx)
	if err != nil || atMost == 0 {
		return row, false, err
	}
	if atMost = min(atMost, head); atMost > compact {
		err := r.db.forEachChange(ctx, atMost-1, func(first revlog.Row) bool {
			row = first
			ok = true
			return false
		})
		return row, ok, err
	}
	list, err := r.objects(ctx, compact)
	if err != nil {
		return row, false, err
	}
	list = list[:len(list)-len(rowsAbove(list, atMost))]
	if len(list) == 0 {
		return row, false, nil
	}
	single := []revlog.Row{list[len(list)-1]}
	err = r.db.fillValues(ctx, single, compact)
	return single[0], true, err
}

// AnswerChecksumQuery returns this database's checksums for one query of revlog.Compare. They cover the objects at
// revision query.At, and each change after it. If the database is compacted beyond query.At, the reply has only the
// position.
func (r *Reader) AnswerChecksumQuery(ctx context.Context, query revlog.Query) (revlog.Reply, error) {
	if err := query.Validate(); err != nil {
		return revlog.Reply{}, err
	}
	summer := revlog.NewSummer(query)
	notes, err := r.db.notes(ctx)
	summer.Reply.Partial = notes.Cluster != "" && !notes.Complete
	if err == nil {
		err = r.setReplyPosition(ctx, summer)
	}
	if err == nil && summer.Reply.Compact <= query.At && query.UpTo > query.After {
		if err = r.sumRows(ctx, query, summer); err == nil {
			err = r.setReplyPosition(ctx, summer)
		}
	}
	// Reply with the new compaction mark, which makes the asking side start over.
	if errors.Is(err, revlog.ErrCompacted) {
		err = r.setReplyPosition(ctx, summer)
	}
	if err != nil {
		return revlog.Reply{}, fmt.Errorf("read etcd: %w", err)
	}
	if query.UpTo == query.After {
		summer.Reply.Sums = nil
		return summer.Reply, nil
	}
	return summer.Finish(), nil
}

// setReplyPosition puts the current head and compaction mark into the summer's reply.
func (r *Reader) setReplyPosition(ctx context.Context, summer *revlog.Summer) (err error) {
	summer.Reply.Head, summer.Reply.Compact, err = r.db.position(ctx)
	return err
}

// sumRows adds the rows in the query's range to the summer: first the objects that exist at query.At, then the
// changes after it. It stops when the reply is full.
func (r *Reader) sumRows(ctx context.Context, query revlog.Query, summer *revlog.Summer) error {
	add := func(row *revlog.Row) {
		summer.Add(row.ID, []byte(row.Name), func(h hash.Hash, buf []byte) []byte {
			sum := row.Sum()
			buf = append(binary.BigEndian.AppendUint64(buf[:0], uint64(row.ID)), sum[:]...)
			h.Write(buf)
			return buf
		})
	}
	if query.After < query.At {
		list, err := r.objects(ctx, query.At)
		if err != nil {
			return err
		}
		list = rowsAbove(list, query.After)
		list = list[:len(list)-len(rowsAbove(list, min(query.At, query.UpTo)))]
		for len(list) > 0 && !summer.Reply.More {
			part, err := r.loadFirstRows(ctx, list, query.At)
			if err != nil {
				return err
			}
			for i := range part {
				add(&part[i])
			}
			list = list[len(part):]
		}
	}
	if query.UpTo <= query.At || summer.Reply.More {
		return nil
	}
	return r.db.forEachChange(ctx, max(query.After, query.At), func(row revlog.Row) bool {
		if row.ID > query.UpTo {
			return false
		}
		add(&row)
		return !summer.Reply.More
	})
}
