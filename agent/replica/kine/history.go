package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// prefixBytes is how much of a value a Change holds. Kubernetes writes the type of the object at the beginning.
const prefixBytes = 512

const changeColumns = `id, name, coalesce(created,0) != 0, coalesce(deleted,0) != 0, coalesce(create_revision,0), coalesce(length(value),0),
	substr(CASE WHEN coalesce(deleted,0) != 0 THEN coalesce(old_value,value) ELSE value END,1,?)`

// scanChange reads a row of changeColumns. kine does not store create_revision in the row that creates an object.
func scanChange(rows interface{ Scan(...any) error }) (c revlog.Change, err error) {
	err = rows.Scan(&c.Revision, &c.Name, &c.Created, &c.Deleted, &c.CreateRevision, &c.Size, &c.Prefix)
	if c.Created {
		c.CreateRevision = c.Revision
	}
	return c, err
}

// Changes returns the next changes after a revision, oldest first, without the rows that kine
// writes for itself. next is the revision to continue after, and done means that there are no
// more. One call is one short transaction.
func (r *Reader) Changes(ctx context.Context, after int64) (list []revlog.Change, next int64, done bool, err error) {
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		rows, err := tx.QueryContext(ctx, `SELECT `+changeColumns+` FROM kine WHERE id > ? ORDER BY id LIMIT ?`, prefixBytes, after, revlog.MaxBatchRows)
		if err != nil {
			return err
		}
		defer rows.Close()
		count := 0
		for next = after; rows.Next(); count++ {
			change, err := scanChange(rows)
			if err != nil {
				return err
			}
			next = change.Revision
			if change.Name != revlog.CompactKey && change.Name != gapRow(change.Revision).Name {
				list = append(list, change)
			}
		}
		done = count < revlog.MaxBatchRows
		return rows.Err()
	})
	return list, next, done, err
}

// Newest returns the newest change of a key at or below a revision; ok is false if there is
// none.
func (r *Reader) Newest(ctx context.Context, name string, atMost int64) (c revlog.Change, ok bool, err error) {
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		c, err = scanChange(tx.QueryRowContext(ctx, `SELECT `+changeColumns+` FROM kine WHERE name = ? AND id <= ? ORDER BY id DESC LIMIT 1`, prefixBytes, name, atMost))
		if errors.Is(err, sql.ErrNoRows) {
			return nil
		}
		ok = err == nil
		return err
	})
	return c, ok, err
}

// Value returns the value that was written at a revision. It ignores the key, because a revision of kine has only one
// change. The error is sql.ErrNoRows if there is no such row.
func (r *Reader) Value(ctx context.Context, _ string, revision int64) (value []byte, err error) {
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		var size int64
		if err := tx.QueryRowContext(ctx, `SELECT coalesce(length(value),0) FROM kine WHERE id = ?`, revision).Scan(&size); err != nil {
			return fmt.Errorf("revision %d: %w", revision, err)
		}
		if size > revlog.MaxRow {
			return fmt.Errorf("revision %d has %d bytes, more than the limit of %d", revision, size, revlog.MaxRow)
		}
		return tx.QueryRowContext(ctx, `SELECT value FROM kine WHERE id = ?`, revision).Scan(&value)
	})
	return value, err
}

// Position returns the newest revision, the compaction mark, and relevo's notes about the database.
func (r *Reader) Position(ctx context.Context) (p revlog.Position, err error) {
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		p, err = readPosition(ctx, tx)
		return err
	})
	return p, err
}

// readPosition reads the newest revision, the compaction mark, and relevo's notes about the database.
func readPosition(ctx context.Context, q querier) (p revlog.Position, err error) {
	if p.Notes, err = readNotes(ctx, q); err != nil {
		return p, err
	}
	marks, err := readMarks(ctx, q)
	if err != nil {
		return p, err
	}
	// The mark is above the newest row if the newest rows were tombstones that are compacted.
	p.Head = max(marks.Head, marks.Compact)
	p.Compact = marks.Compact
	return p, nil
}

// Check runs SQLite's quick check, or with full the complete one. It is one long transaction,
// so use it only on a database that no other program writes. See IsCorrupt for the error.
func (r *Reader) Check(ctx context.Context, full bool) error {
	return r.inReadTx(ctx, func(tx *sql.Tx) error { return checkIntegrity(ctx, tx, r.path, full) })
}
