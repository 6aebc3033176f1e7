package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Reader reads a live kine database. Each method is one short read transaction. It works while
// kine runs, after kine was killed, and while kine is stopped.
type Reader struct {
	mu    sync.RWMutex // read-locked during each read, so that Close waits for it
	db    *sql.DB
	path  string
	id    fileID
	stmts preparedStmts // the queries that a stream sends a hundred times a second
}

// OpenReader opens the database and recognises its layout. The error is ErrEmpty if kine has
// not created its table yet, ErrSchema if the table is unknown, and os.ErrNotExist if there is
// no file.
func OpenReader(ctx context.Context, path string) (*Reader, error) {
	id, err := fileIDOf(path)
	if err != nil {
		return nil, fmt.Errorf("open the datastore: %w", err)
	}
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return nil, fmt.Errorf("open the datastore %s: %w", path, err)
	}
	r := &Reader{db: db, path: path, id: id}
	if _, err := readSchema(ctx, db); err != nil {
		return nil, errors.Join(fmt.Errorf("datastore %s: %w", path, err), db.Close())
	}
	var journal string
	if err := db.QueryRowContext(ctx, "PRAGMA journal_mode").Scan(&journal); err != nil {
		return nil, errors.Join(fmt.Errorf("datastore %s: %w", path, err), db.Close())
	}
	if journal != "wal" {
		return nil, errors.Join(fmt.Errorf("datastore %s has journal mode %q, but only WAL mode can be followed: start kine with _journal=WAL in its endpoint", path, journal), db.Close())
	}
	r.stmts = preparedStmts{}
	for _, q := range []string{marksQuery, batchQuery, headQuery} {
		if r.stmts[q], err = db.PrepareContext(ctx, q); err != nil {
			return nil, errors.Join(fmt.Errorf("datastore %s: %w", path, err), db.Close())
		}
	}
	return r, nil
}

// preparedStmts holds prepared statements by their query text. On a busy master, parsing the queries each time would
// be half the cost of a stream. Each statement runs as a transaction of its own.
type preparedStmts map[string]*sql.Stmt

func (p preparedStmts) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	return p[query].QueryContext(ctx, args...)
}

// Head reads the newest revision with a new database handle, so that the result does not depend on an open Reader,
// which may be stuck in an old state.
func Head(ctx context.Context, path string) (head int64, err error) {
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return 0, fmt.Errorf("read the datastore %s: %w", path, err)
	}
	defer db.Close()
	if err := db.QueryRowContext(ctx, headQuery).Scan(&head); err != nil {
		return 0, fmt.Errorf("read the datastore %s: %w", path, err)
	}
	return head, nil
}

// Schema returns the present layout. It may change: kine adds its indexes one after the other
// when it starts.
func (r *Reader) Schema(ctx context.Context) (s revlog.Schema, err error) {
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		s, err = readSchema(ctx, tx)
		return err
	})
	return s, err
}

// Close waits for running reads and closes the file. A datastore must not be open while it is
// moved aside or restored.
func (r *Reader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.db.Close()
}

// CheckStillValid returns an error if the Reader has to be opened again: ErrReplaced if there is another file at the
// path now (restored, moved aside), and os.ErrNotExist if there is none.
func (r *Reader) CheckStillValid() error {
	id, err := fileIDOf(r.path)
	if err != nil {
		return fmt.Errorf("look at the datastore: %w", err)
	}
	if id != r.id {
		return fmt.Errorf("%w: %s", revlog.ErrReplaced, r.path)
	}
	return nil
}

// Batch reads rows with id > after, at most MaxBatchRows and about MaxBatchBytes (the last row may exceed it). It
// uses one statement instead of a transaction of three, because on a master that writes 500 times a second it is
// called a hundred times a second. The end of ctx does not interrupt that statement, because watching ctx would cost
// two goroutines for each call.
func (r *Reader) Batch(ctx context.Context, after int64) (batch revlog.Batch, err error) {
	err = r.whileOpen(func() error {
		if err := ctx.Err(); err != nil {
			return err
		}
		rows, err := r.stmts.QueryContext(context.WithoutCancel(ctx), batchQuery, revlog.CompactKey, after, revlog.MaxBatchRows)
		if err != nil {
			return err
		}
		defer rows.Close()
		bytes := 0
		for first := true; rows.Next(); first = false {
			row, err := scanRow(rows)
			if err != nil {
				return scanErrorAsDamage(ctx, err)
			}
			if first { // the first row carries the position, see batchQuery
				batch.Head = row.ID
				batch.Compact = row.PrevRevision.Int64
				continue
			}
			if row.Size() > revlog.MaxRow {
				return fmt.Errorf("revision %d of %q has %d bytes; rows above %d cannot be copied", row.ID, row.Name, row.Size(), revlog.MaxRow)
			}
			batch.Rows = append(batch.Rows, row)
			if bytes += row.Size(); bytes >= revlog.MaxBatchBytes {
				break
			}
		}
		batch.More = len(batch.Rows) > 0 && batch.Rows[len(batch.Rows)-1].ID < batch.Head
		return rows.Err()
	})
	if err != nil {
		return batch, err
	}
	return batch, r.checkBatch(ctx, after, batch.Rows)
}

// Head returns the newest revision. The end of ctx does not interrupt it, because watching ctx would cost a goroutine
// for each call.
func (r *Reader) Head(ctx context.Context) (head int64, err error) {
	err = r.whileOpen(func() error { return r.stmts[headQuery].QueryRowContext(context.WithoutCancel(ctx)).Scan(&head) })
	return head, err
}

// Marks returns the newest revision, the compaction mark and the highest id ever used.
func (r *Reader) Marks(ctx context.Context) (m revlog.Marks, err error) {
	err = r.whileOpen(func() error {
		m, err = readMarks(ctx, r.stmts)
		return err
	})
	return m, err
}

// maxRowsPerScan keeps a transaction that lists rows short, because all other reads wait for the Reader's one
// connection.
const maxRowsPerScan = 1024

// Survivors lists the rows with after < id <= upTo that the compaction up to compact has left, so that a standby can
// delete all others. It returns at most limit; done means that the list reaches upTo. The error is revlog.ErrCompacted
// if kine has compacted further since.
func (r *Reader) Survivors(ctx context.Context, after, upTo, compact int64, limit int) (list []revlog.Survivor, done bool, err error) {
	limit = min(limit, maxRowsPerScan)
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		marks, err := readMarks(ctx, tx)
		if err != nil {
			return err
		}
		if marks.Compact != compact {
			return revlog.ErrCompacted
		}
		list, err = readSurvivors(ctx, tx, after, upTo, limit)
		return err
	})
	return list, len(list) < limit, err
}

// Anchor returns the id and checksum of the newest row at or below the revision; ok is false if there is none. Two
// databases that both have this row share their history.
func (r *Reader) Anchor(ctx context.Context, atMost int64) (a revlog.Anchor, ok bool, err error) {
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		a, ok, err = readAnchor(ctx, tx, atMost)
		return err
	})
	return a, ok, err
}

// Forks returns the places at which relevo made this database's revisions jump ahead, at a promotion or after a power
// cut, oldest first.
func (r *Reader) Forks(ctx context.Context) (forks []revlog.Fork, err error) {
	err = r.inReadTx(ctx, func(tx *sql.Tx) error {
		n, err := readNotes(ctx, tx)
		forks = n.Forks
		return err
	})
	return forks, err
}

// inReadTx calls do in one read transaction, so that do sees a consistent state.
func (r *Reader) inReadTx(ctx context.Context, do func(*sql.Tx) error) error {
	return r.whileOpen(func() error {
		tx, err := r.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
		if err != nil {
			return err
		}
		err = do(tx)
		if rollbackErr := tx.Rollback(); err == nil && rollbackErr != nil && !errors.Is(rollbackErr, sql.ErrTxDone) {
			err = rollbackErr
		}
		return err
	})
}

// whileOpen calls do, keeps Close waiting meanwhile, and adds the path to an error.
func (r *Reader) whileOpen(do func() error) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if err := do(); err != nil {
		return fmt.Errorf("read the datastore %s: %w", r.path, err)
	}
	return nil
}

const metaColumns = "id, name, created, deleted, create_revision, prev_revision, lease"
const rowColumns = metaColumns + ", value, old_value"

// selectColumns also asks which values are NULL, because the driver returns an empty blob,
// which kine writes, as nil.
const selectColumns = rowColumns + ", value IS NULL, old_value IS NULL"

const (
	headQuery = `SELECT coalesce(max(id),0) FROM kine`
	// batchQuery returns a row without a name, with the head as its id and the compaction mark
	// as its prev_revision, and then the rows.
	batchQuery = `SELECT (SELECT coalesce(max(id),0) FROM kine), '', 0, 0, 0, (SELECT coalesce(max(prev_revision),0) FROM kine WHERE name = ?), 0, NULL, NULL, 1, 1
		UNION ALL SELECT * FROM (SELECT ` + selectColumns + ` FROM kine WHERE id > ? ORDER BY id LIMIT ?)`
	// marksQuery returns at least one row, even without a compaction mark.
	marksQuery = `SELECT (SELECT coalesce(max(id),0) FROM kine), coalesce((SELECT seq FROM sqlite_sequence WHERE name='kine'),0), c.id, coalesce(c.prev_revision,0)
		FROM (SELECT 1) LEFT JOIN kine c ON c.name = ? ORDER BY c.id LIMIT ?`
)

// scanMeta reads a row of metaColumns, which lacks the values.
func scanMeta(rows *sql.Rows) (r revlog.Row, err error) {
	err = rows.Scan(&r.ID, &r.Name, &r.Created, &r.Deleted, &r.CreateRevision, &r.PrevRevision, &r.Lease)
	return r, err
}

// scanRow reads a row of selectColumns. A value is nil only if it is NULL.
func scanRow(rows interface{ Scan(...any) error }) (r revlog.Row, err error) {
	var valueIsNull, oldValueIsNull bool
	err = rows.Scan(&r.ID, &r.Name, &r.Created, &r.Deleted, &r.CreateRevision, &r.PrevRevision, &r.Lease, &r.Value, &r.OldValue, &valueIsNull, &oldValueIsNull)
	if !valueIsNull && r.Value == nil {
		r.Value = []byte{}
	}
	if !oldValueIsNull && r.OldValue == nil {
		r.OldValue = []byte{}
	}
	return r, err
}

// maxCompactRows limits the list of compact_rev_key rows. There should be one.
const maxCompactRows = 16

// readMarks returns the newest revision, the highest id ever used, and the rows that hold the compaction mark.
func readMarks(ctx context.Context, q interface {
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}) (marks revlog.Marks, err error) {
	rows, err := q.QueryContext(ctx, marksQuery, revlog.CompactKey, maxCompactRows)
	if err != nil {
		return marks, err
	}
	defer rows.Close()
	for rows.Next() {
		var id sql.NullInt64
		var row revlog.CompactRow
		if err := rows.Scan(&marks.Head, &marks.HighestUsedID, &id, &row.Revision); err != nil {
			return marks, err
		}
		// The query returns one row with a NULL id if the table has no compact_rev_key.
		if !id.Valid {
			continue
		}
		row.ID = id.Int64
		marks.CompactRows = append(marks.CompactRows, row)
		marks.Compact = max(marks.Compact, row.Revision) // kine also takes the highest
	}
	return marks, rows.Err()
}

// readSurvivors lists the id and checksum of at most limit rows of a range. It checks the names and ids for damage,
// which a standby would mistake for a compaction or for a different history.
func readSurvivors(ctx context.Context, q querier, after, upTo int64, limit int) ([]revlog.Survivor, error) {
	rows, err := q.QueryContext(ctx, `SELECT `+metaColumns+` FROM kine WHERE id > ? AND id <= ? ORDER BY id LIMIT ?`, after, upTo, limit)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var list []revlog.Survivor
	for rows.Next() {
		row, err := scanMeta(rows)
		if err != nil {
			return nil, scanErrorAsDamage(ctx, err)
		}
		if err := checkName(ctx, q, &row); err != nil {
			return nil, err
		}
		list = append(list, revlog.Survivor{ID: row.ID, MetaChecksum: row.MetaChecksum()})
	}
	if err := rows.Err(); err != nil {
		return nil, err
	}
	if len(list) == limit {
		upTo = list[limit-1].ID
	}
	return list, checkRange(ctx, q, after, upTo)
}

// readAnchor returns the id and checksum of the newest row at or below atMost, by which a standby checks that it has
// the same history. The bool is false if there is no such row. It skips compact_rev_key, the one row that changes.
func readAnchor(ctx context.Context, q querier, atMost int64) (revlog.Anchor, bool, error) {
	row, err := scanRow(q.QueryRowContext(ctx, `SELECT `+selectColumns+` FROM kine WHERE id <= ? AND name != ? ORDER BY id DESC LIMIT 1`, atMost, revlog.CompactKey))
	if errors.Is(err, sql.ErrNoRows) {
		return revlog.Anchor{}, false, nil
	}
	if err != nil {
		return revlog.Anchor{}, false, err
	}
	return revlog.Anchor{ID: row.ID, Sum: row.Sum()}, true, row.CheckValues() // a standby would mistake a damaged row for a different history
}
