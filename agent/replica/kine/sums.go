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

// AnswerChecksumQuery returns this database's checksums for one query of revlog.Compare. It reads in many short
// transactions, so that neither a writer nor a compaction waits for it. Its memory does not grow with the range.
func (r *Reader) AnswerChecksumQuery(ctx context.Context, q revlog.Query) (revlog.Reply, error) {
	if err := q.Validate(); err != nil {
		return revlog.Reply{}, err
	}
	builder := replyBuilder{query: q, Summer: revlog.NewSummer(q)}
	if err := r.inReadTx(ctx, func(tx *sql.Tx) error { return builder.updatePosition(ctx, tx) }); err != nil {
		return revlog.Reply{}, err
	}
	// There is nothing to sum if the range is empty, or if the rows at q.At are compacted away. The position alone
	// tells the asking side so.
	if builder.Reply.Compact > q.At || q.UpTo == q.After {
		builder.Reply.Sums = nil
		return builder.Reply, nil
	}
	after := q.After
	for done := false; !done && builder.Reply.Compact <= q.At && !builder.Reply.More; {
		err := r.inReadTx(ctx, func(tx *sql.Tx) (err error) {
			if err = builder.updatePosition(ctx, tx); err == nil && builder.Reply.Compact <= q.At {
				after, done, err = builder.sumBatch(ctx, tx, after)
			}
			return err
		})
		if err != nil {
			return revlog.Reply{}, err
		}
	}
	return builder.Finish(), nil
}

// replyBuilder holds the state of one call of AnswerChecksumQuery.
type replyBuilder struct {
	query revlog.Query
	*revlog.Summer
	checkedUpTo int64 // checkRange has covered the ids up to here
}

// updatePosition reads the database's position into the reply, which reveals a compaction between two transactions.
func (b *replyBuilder) updatePosition(ctx context.Context, tx *sql.Tx) error {
	p, err := readPosition(ctx, tx)
	if err != nil {
		return err
	}
	b.Reply.Head = p.Head
	b.Reply.Compact = p.Compact
	b.Reply.Partial = p.Notes.Cluster != "" && !p.Notes.Complete
	return nil
}

// comparableQuery selects the rows with ?1 < id <= ?2 that both sides must have, for a comparison at revision ?3.
const comparableQuery = `SELECT ` + selectColumns + ` FROM kine AS k WHERE id > ?1 AND id <= ?2 AND name != '` + revlog.CompactKey + `'
	AND (id > ?3 OR coalesce(deleted,0) = 0 AND NOT EXISTS (SELECT 1 FROM kine AS n WHERE n.name = k.name AND n.id > k.id AND n.id <= ?3))
	ORDER BY id`

// sumBatch adds the checksums of the next batch of rows after a revision to the reply. It leaves out the rows that two
// equal histories need not share: those that a compaction up to query.At would delete, and kine's own. It returns the
// revision to continue after; done means that the range is exhausted or the reply is full.
func (b *replyBuilder) sumBatch(ctx context.Context, tx *sql.Tx, after int64) (next int64, done bool, err error) {
	// The limit applies to all rows, not only to comparable ones, so that the transaction is
	// also short in a range that has none.
	var last sql.NullInt64
	var count int
	if err := tx.QueryRowContext(ctx, `SELECT max(id), count(*) FROM (SELECT id FROM kine WHERE id > ? AND id <= ? ORDER BY id LIMIT ?)`,
		after, b.query.UpTo, revlog.MaxBatchRows).Scan(&last, &count); err != nil {
		return 0, false, err
	}
	end := b.query.UpTo
	if count == revlog.MaxBatchRows {
		end = last.Int64
	}
	// SQLite may silently skip rows of a damaged table, so compare the range with an index first.
	if end > b.checkedUpTo {
		if err := checkRange(ctx, tx, max(after, b.checkedUpTo), end); err != nil {
			return 0, false, err
		}
		b.checkedUpTo = end
	}
	if count == 0 {
		return b.query.UpTo, true, nil
	}
	rows, err := tx.QueryContext(ctx, comparableQuery, after, last.Int64, b.query.At)
	if err != nil {
		return 0, false, err
	}
	defer rows.Close()
	bytes := 0
	var row rawRow
	write := row.write
	for rows.Next() {
		if err := row.scan(rows); err != nil {
			return 0, false, err
		}
		if !row.isGap() {
			b.Add(row.id, row.name, write)
		}
		if b.Reply.More {
			return 0, true, nil
		}
		if bytes += len(row.value) + len(row.oldValue); bytes >= revlog.MaxBatchBytes {
			return row.id, row.id == b.query.UpTo, nil
		}
	}
	return last.Int64, count < revlog.MaxBatchRows, rows.Err()
}

// rawRow is a row of selectColumns whose texts and blobs are valid only until the next row is read.
type rawRow struct {
	id                          int64
	numbers                     [5]sql.NullInt64 // created, deleted, create_revision, prev_revision, lease
	name, value, oldValue       sql.RawBytes
	valueIsNull, oldValueIsNull bool
}

func (r *rawRow) scan(rows *sql.Rows) error {
	n := &r.numbers
	return rows.Scan(&r.id, &r.name, &n[0], &n[1], &n[2], &n[3], &n[4], &r.value, &r.oldValue, &r.valueIsNull, &r.oldValueIsNull)
}

// isGap reports whether kine wrote this row to fill a missing id.
func (r *rawRow) isGap() bool {
	const prefix = "gap-"
	if len(r.name) <= len(prefix) || string(r.name[:len(prefix)]) != prefix || len(r.value)+len(r.oldValue) > 0 {
		return false
	}
	row := revlog.Row{
		ID:             r.id,
		Name:           string(r.name),
		Created:        r.numbers[0],
		Deleted:        r.numbers[1],
		CreateRevision: r.numbers[2],
		PrevRevision:   r.numbers[3],
		Lease:          r.numbers[4],
	}
	gap := gapRow(r.id)
	return row.MetaChecksum() == gap.MetaChecksum()
}

// write adds the row to the checksum, so that no two different rows write the same bytes. buf
// is scratch memory, returned for the next call.
func (r *rawRow) write(h hash.Hash, buf []byte) []byte {
	buf = binary.BigEndian.AppendUint64(buf[:0], uint64(r.id))
	for _, v := range r.numbers {
		buf = appendNullable(buf, v.Valid, uint64(v.Int64))
	}
	buf = binary.BigEndian.AppendUint32(buf, uint32(len(r.name)))
	buf = append(buf, r.name...)
	buf = appendNullable(buf, !r.valueIsNull, uint64(len(r.value)))
	buf = appendNullable(buf, !r.oldValueIsNull, uint64(len(r.oldValue)))
	h.Write(buf)
	h.Write(r.value)
	h.Write(r.oldValue)
	return buf
}

// appendNullable appends a 0 for NULL, or a 1 and the number.
func appendNullable(buf []byte, valid bool, v uint64) []byte {
	if !valid {
		return append(buf, 0)
	}
	return binary.BigEndian.AppendUint64(append(buf, 1), v)
}
