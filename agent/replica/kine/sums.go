package kine

import (
	"context"
	"database/sql"
	"encoding/binary"
	"hash"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Two databases with the same history need not have the same rows: compaction deletes on the master
// first, the copy follows later, and kine may fill a missing id on one side only. What must be equal
// is what Kubernetes can see. If neither side is compacted beyond a revision C, that is
//
//   - the snapshot at C: of each key the newest row at or below C, unless it is a tombstone.
//     Compaction up to C or less never removes these rows. It may have removed any other row below C.
//   - the log after C: every row, including tombstones and superseded ones.
//
// Left out of both are compact_rev_key, the one row that changes, and the rows that fill a gap.
//
// So both sides choose the same C, at least the larger of their two compaction marks, and sum these
// rows in the order of their revisions. A side that was compacted beyond C meanwhile says so instead
// of sending a sum.

// Answer answers a query in many short transactions, so that neither a writer nor a compaction
// waits for it. Memory does not grow with the range.
func (r *Reader) Answer(ctx context.Context, q revlog.Query) (revlog.Reply, error) {
	if err := q.Valid(); err != nil {
		return revlog.Reply{}, err
	}
	a := answer{q: q, Summer: revlog.NewSummer(q)}
	if err := r.read(ctx, func(tx *sql.Tx) error { return a.position(ctx, tx) }); err != nil {
		return revlog.Reply{}, err
	}
	if a.Reply.Compact > q.At || q.UpTo == q.After {
		a.Reply.Sums = nil
		return a.Reply, nil
	}
	for after, done := q.After, false; !done && a.Reply.Compact <= q.At && !a.Reply.More; {
		err := r.read(ctx, func(tx *sql.Tx) (err error) {
			if err = a.position(ctx, tx); err == nil && a.Reply.Compact <= q.At {
				after, done, err = a.batch(ctx, tx, after)
			}
			return err
		})
		if err != nil {
			return revlog.Reply{}, err
		}
	}
	return a.Finish(), nil
}

// answer holds the state of one call of Answer.
type answer struct {
	q revlog.Query
	*revlog.Summer
	checked int64 // up to this revision; see checkRange
}

func (a *answer) position(ctx context.Context, tx *sql.Tx) error {
	p, err := readPosition(ctx, tx)
	if err != nil {
		return err
	}
	a.Reply.Head, a.Reply.Compact = p.Head, p.Compact
	a.Reply.Partial = p.Notes.Cluster != "" && !p.Notes.Complete
	return nil
}

// comparable selects, from a range of rows, those that both sides must have.
const comparable = `SELECT ` + selectColumns + ` FROM kine AS k WHERE id > ?1 AND id <= ?2 AND name != '` + revlog.CompactKey + `'
	AND (id > ?3 OR coalesce(deleted,0) = 0 AND NOT EXISTS (SELECT 1 FROM kine AS n WHERE n.name = k.name AND n.id > k.id AND n.id <= ?3))
	ORDER BY id`

// batch reads the next rows after a revision, and returns how far it came.
func (a *answer) batch(ctx context.Context, tx *sql.Tx, after int64) (to int64, done bool, err error) {
	// The limit applies to all rows, not only to comparable ones, so that the transaction is
	// also short in a range that has none.
	var last sql.NullInt64
	var n int
	if err := tx.QueryRowContext(ctx, `SELECT max(id), count(*) FROM (SELECT id FROM kine WHERE id > ? AND id <= ? ORDER BY id LIMIT ?)`,
		after, a.q.UpTo, revlog.MaxBatchRows).Scan(&last, &n); err != nil {
		return 0, false, err
	}
	end := a.q.UpTo
	if n == revlog.MaxBatchRows {
		end = last.Int64
	}
	if end > a.checked {
		if err := checkRange(ctx, tx, max(after, a.checked), end); err != nil {
			return 0, false, err
		}
		a.checked = end
	}
	if n == 0 {
		return a.q.UpTo, true, nil
	}
	rows, err := tx.QueryContext(ctx, comparable, after, last.Int64, a.q.At)
	if err != nil {
		return 0, false, err
	}
	defer rows.Close()
	bytes := 0
	var r rawRow
	write := r.write
	for rows.Next() {
		if err := r.scan(rows); err != nil {
			return 0, false, err
		}
		if !r.isGap() {
			a.Add(r.id, r.name, write)
		}
		if a.Reply.More {
			return 0, true, nil
		}
		if bytes += len(r.value) + len(r.old); bytes >= revlog.MaxBatchBytes {
			return r.id, r.id == a.q.UpTo, nil
		}
	}
	return last.Int64, n < revlog.MaxBatchRows, rows.Err()
}

// rawRow is a row whose texts and blobs are valid only until the next one is read.
type rawRow struct {
	id               int64
	numbers          [5]sql.NullInt64
	name, value, old sql.RawBytes
	null, oldNull    bool
}

func (r *rawRow) scan(rows *sql.Rows) error {
	n := &r.numbers
	return rows.Scan(&r.id, &r.name, &n[0], &n[1], &n[2], &n[3], &n[4], &r.value, &r.old, &r.null, &r.oldNull)
}

// isGap reports whether kine wrote this row to fill a missing id.
func (r *rawRow) isGap() bool {
	const prefix = "gap-"
	if len(r.name) <= len(prefix) || string(r.name[:len(prefix)]) != prefix || len(r.value)+len(r.old) > 0 {
		return false
	}
	row := revlog.Row{ID: r.id, Name: string(r.name), Created: r.numbers[0], Deleted: r.numbers[1], CreateRevision: r.numbers[2], PrevRevision: r.numbers[3], Lease: r.numbers[4]}
	gap := gapRow(r.id)
	return row.Meta() == gap.Meta()
}

// write adds the row to the checksum, so that no two different rows write the same bytes. buf
// is scratch memory, returned for the next call.
func (r *rawRow) write(h hash.Hash, buf []byte) []byte {
	buf = binary.BigEndian.AppendUint64(buf[:0], uint64(r.id))
	for _, v := range r.numbers {
		buf = appendNull(buf, v.Valid, uint64(v.Int64))
	}
	buf = binary.BigEndian.AppendUint32(buf, uint32(len(r.name)))
	buf = append(buf, r.name...)
	buf = appendNull(buf, !r.null, uint64(len(r.value)))
	buf = appendNull(buf, !r.oldNull, uint64(len(r.old)))
	h.Write(buf)
	h.Write(r.value)
	h.Write(r.old)
	return buf
}

// appendNull appends a number, or that it is NULL.
func appendNull(buf []byte, valid bool, v uint64) []byte {
	if !valid {
		return append(buf, 0)
	}
	return binary.BigEndian.AppendUint64(append(buf, 1), v)
}
