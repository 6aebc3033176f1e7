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
	mu    sync.RWMutex // read-locked during a transaction
	db    *sql.DB
	path  string
	id    fileID
	stmts preparedStmts // the queries that a stream sends a hundred times a second
}

// OpenReader opens the database and recognises its layout. The error is ErrEmpty if kine has
// not created its table yet, ErrSchema if the table is unknown, and os.ErrNotExist if there is
// no file.
func OpenReader(ctx context.Context, path string) (*Reader, error) {
	id, err := identify(path)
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

// preparedStmts holds queries that are parsed once. On a busy master, parsing them each time
// would be half the cost of a stream. Each runs as a transaction of its own.
type preparedStmts map[string]*sql.Stmt

func (p preparedStmts) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	return p[query].QueryContext(ctx, args...)
}

// Head reads the newest revision with a new database handle.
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
	err = r.read(ctx, func(tx *sql.Tx) error {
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

// Current returns ErrReplaced if there is another file at the path now (restored, moved aside),
// and os.ErrNotExist if there is none.
func (r *Reader) Current() error {
	id, err := identify(r.path)
	if err != nil {
		return fmt.Errorf("look at the datastore: %w", err)
	}
	if id != r.id {
		return fmt.Errorf("%w: %s", revlog.ErrReplaced, r.path)
	}
	return nil
}

// Batch reads rows with id > after, at most MaxBatchRows and about MaxBatchBytes (the last row
// may exceed it). It uses one statement instead of a transaction of three, because on a master
// that writes 500 times a second it is called a hundred times a second. The end of ctx does not
// interrupt that statement, which would take two goroutines each time.
func (r *Reader) Batch(ctx context.Context, after int64) (b revlog.Batch, err error) {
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
				return mistyped(ctx, err)
			}
			if first { // see batchQuery
				b.Head, b.Compact = row.ID, row.PrevRevision.Int64
				continue
			}
			if row.Size() > revlog.MaxRow {
				return fmt.Errorf("revision %d of %q has %d bytes; rows above %d cannot be copied", row.ID, row.Name, row.Size(), revlog.MaxRow)
			}
			b.Rows = append(b.Rows, row)
			if bytes += row.Size(); bytes >= revlog.MaxBatchBytes {
				break
			}
		}
		b.More = len(b.Rows) > 0 && b.Rows[len(b.Rows)-1].ID < b.Head
		return rows.Err()
	})
	if err != nil {
		return b, err
	}
	return b, r.checkBatch(ctx, after, b.Rows)
}

// Head returns the newest revision. The end of ctx does not interrupt it, which would take a goroutine each time.
func (r *Reader) Head(ctx context.Context) (head int64, err error) {
	err = r.whileOpen(func() error { return r.stmts[headQuery].QueryRowContext(context.WithoutCancel(ctx)).Scan(&head) })
	return head, err
}

// Marks returns the marks of the database.
func (r *Reader) Marks(ctx context.Context) (m revlog.Marks, err error) {
	err = r.whileOpen(func() error {
		m, err = readMarks(ctx, r.stmts)
		return err
	})
	return m, err
}

// survivorsAtOnce keeps a transaction short: all who read wait for it.
const survivorsAtOnce = 1024

// Survivors lists the rows with after < id <= upTo that still exist, at most limit; done means
// that the list reaches upTo. The error is ErrCompacted if the compaction mark is not compact
// any more.
func (r *Reader) Survivors(ctx context.Context, after, upTo, compact int64, limit int) (list []revlog.Survivor, done bool, err error) {
	limit = min(limit, survivorsAtOnce)
	err = r.read(ctx, func(tx *sql.Tx) error {
		m, err := readMarks(ctx, tx)
		if err != nil {
			return err
		}
		if m.Compact != compact {
			return revlog.ErrCompacted
		}
		list, err = survivors(ctx, tx, after, upTo, limit)
		return err
	})
	return list, len(list) < limit, err
}

// Anchor returns the newest row at or below the revision; ok is false if there is none.
func (r *Reader) Anchor(ctx context.Context, atMost int64) (a revlog.Anchor, ok bool, err error) {
	err = r.read(ctx, func(tx *sql.Tx) error {
		a, ok, err = anchor(ctx, tx, atMost)
		return err
	})
	return a, ok, err
}

// Forks returns the jumps that this database went through, oldest first.
func (r *Reader) Forks(ctx context.Context) (forks []revlog.Fork, err error) {
	err = r.read(ctx, func(tx *sql.Tx) error {
		n, err := readNotes(ctx, tx)
		forks = n.Forks
		return err
	})
	return forks, err
}

// read calls f with one read transaction, so that everything f sees is of one moment.
func (r *Reader) read(ctx context.Context, f func(*sql.Tx) error) error {
	return r.whileOpen(func() error {
		tx, err := r.db.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
		if err != nil {
			return err
		}
		err = f(tx)
		if rerr := tx.Rollback(); err == nil && rerr != nil && !errors.Is(rerr, sql.ErrTxDone) {
			err = rerr
		}
		return err
	})
}

// whileOpen calls f and keeps Close waiting until it returns.
func (r *Reader) whileOpen(f func() error) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if err := f(); err != nil {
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

func scanMeta(rows *sql.Rows) (r revlog.Row, err error) {
	err = rows.Scan(&r.ID, &r.Name, &r.Created, &r.Deleted, &r.CreateRevision, &r.PrevRevision, &r.Lease)
	return r, err
}

func scanRow(rows interface{ Scan(...any) error }) (r revlog.Row, err error) {
	var null, oldNull bool
	err = rows.Scan(&r.ID, &r.Name, &r.Created, &r.Deleted, &r.CreateRevision, &r.PrevRevision, &r.Lease, &r.Value, &r.OldValue, &null, &oldNull)
	if !null && r.Value == nil {
		r.Value = []byte{}
	}
	if !oldNull && r.OldValue == nil {
		r.OldValue = []byte{}
	}
	return r, err
}

// maxCompactRows limits the list of compact_rev_key rows. There should be one.
const maxCompactRows = 16

func readMarks(ctx context.Context, q interface {
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}) (m revlog.Marks, err error) {
	rows, err := q.QueryContext(ctx, marksQuery, revlog.CompactKey, maxCompactRows)
	if err != nil {
		return m, err
	}
	defer rows.Close()
	for rows.Next() {
		var id sql.NullInt64
		var c revlog.CompactRow
		if err := rows.Scan(&m.Head, &m.Seq, &id, &c.Revision); err != nil {
			return m, err
		}
		if !id.Valid {
			continue
		}
		c.ID = id.Int64
		m.Compacts = append(m.Compacts, c)
		m.Compact = max(m.Compact, c.Revision) // kine also takes the highest
	}
	return m, rows.Err()
}

func survivors(ctx context.Context, q querier, after, upTo int64, limit int) ([]revlog.Survivor, error) {
	rows, err := q.QueryContext(ctx, `SELECT `+metaColumns+` FROM kine WHERE id > ? AND id <= ? ORDER BY id LIMIT ?`, after, upTo, limit)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var list []revlog.Survivor
	for rows.Next() {
		row, err := scanMeta(rows)
		if err != nil {
			return nil, mistyped(ctx, err)
		}
		if err := checkName(ctx, q, &row); err != nil {
			return nil, err
		}
		list = append(list, revlog.Survivor{ID: row.ID, Meta: row.Meta()})
	}
	if err := rows.Err(); err != nil {
		return nil, err
	}
	if len(list) == limit {
		upTo = list[limit-1].ID
	}
	return list, checkRange(ctx, q, after, upTo)
}

func anchor(ctx context.Context, q querier, atMost int64) (revlog.Anchor, bool, error) {
	row, err := scanRow(q.QueryRowContext(ctx, `SELECT `+selectColumns+` FROM kine WHERE id <= ? AND name != ? ORDER BY id DESC LIMIT 1`, atMost, revlog.CompactKey))
	if errors.Is(err, sql.ErrNoRows) {
		return revlog.Anchor{}, false, nil
	}
	if err != nil {
		return revlog.Anchor{}, false, err
	}
	return revlog.Anchor{ID: row.ID, Sum: row.Sum()}, true, row.CheckValues() // a standby would take damage for another history
}
