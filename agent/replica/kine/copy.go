package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Copy is a standby's copy of the log, and its only writer. Only one goroutine may use it.
//
// Writing is cheap for SD cards. Apply, Retain and Mark work in one open transaction, which
// Commit ends. The longer it is open, the fewer pages are written: a single row touches a dozen
// pages, and so do a hundred rows of the same objects. Commit appends the pages to the WAL and
// waits for the disk. After walPages of them SQLite moves each page into the database once. A
// kill or a power cut loses what was not committed, never consistency, and the standby asks its
// master for it again.
type Copy struct {
	path         string
	db           *sql.DB
	tx           *sql.Tx
	insert       *sql.Stmt
	notes        revlog.Notes
	schema       revlog.Schema // of the copy
	masterSchema revlog.Schema // of the master's datastore
	pos          int64         // highest id, including the open transaction
	mark         int64         // compacted up to here, likewise

	dirty    int64 // bytes of rows since the last commit
	writeErr error // see WriteErr
}

// walPages limits the size of the WAL, in pages of 4 KiB.
const walPages = "1000"

// OpenCopy opens the copy at path, or begins an empty one. If the file is damaged or not a kine
// database, IsCorrupt(err) or errors.Is(err, ErrSchema) is true: set the file aside with Aside
// and open again.
func OpenCopy(ctx context.Context, path string) (*Copy, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, fmt.Errorf("create the folder of the replica: %w", err)
	}
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if err := moveStrayWAL(path, 0); err != nil {
			return nil, fmt.Errorf("begin a new replica: %w", err)
		}
	}
	// The copy holds every Secret of the cluster, and SQLite would create it with the umask's mode.
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the replica: %w", err)
	}
	if err := f.Close(); err != nil {
		return nil, fmt.Errorf("open the replica: %w", err)
	}
	db, err := openReadWrite(ctx, path, true, "journal_mode(WAL)", "synchronous(FULL)", "wal_autocheckpoint("+walPages+")", "cache_size(-1024)", "journal_size_limit(4194304)")
	if err != nil {
		return nil, fmt.Errorf("open the replica %s: %w", path, err)
	}
	c := &Copy{path: path, db: db}
	if err := c.load(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("open the replica %s: %w", path, err), db.Close())
	}
	return c, nil
}

func (c *Copy) load(ctx context.Context) error {
	if err := c.reload(ctx); err != nil || c.schema.NameType == "" {
		return err
	}
	return check(ctx, c.db, c.path, false)
}

// Check runs SQLite's complete check, which compares the indexes with the table. Opening runs
// only the quick one. See IsCorrupt for the error.
func (c *Copy) Check(ctx context.Context) error { return check(ctx, c.db, c.path, true) }

// Revision returns the highest id in the copy, including rows that are not committed yet.
func (c *Copy) Revision() int64 { return c.pos }

// Notes returns the notes in the copy; see SetNotes.
func (c *Copy) Notes() revlog.Notes { return c.notes }

// Dirty returns the size in bytes of the rows that wait for Commit.
func (c *Copy) Dirty() int64 { return c.dirty }

// WriteErr returns why rows were lost that were written to the copy since it was opened, for
// example because the disk was full. It returns nil if all of them are there, or wait for
// Commit.
func (c *Copy) WriteErr() error { return c.writeErr }

// Pending reports whether anything waits for Commit.
func (c *Copy) Pending() bool { return c.tx != nil }

// Accepts checks a layout that came from the network.
func (c *Copy) Accepts(s revlog.Schema) error {
	if s.NameType != "TEXT" && s.NameType != "INTEGER" {
		return fmt.Errorf("%w: column name has type %q", ErrSchema, s.NameType)
	}
	for _, n := range s.Indexes {
		if indexes[n] == "" {
			return fmt.Errorf("%w: index %q", ErrSchema, n)
		}
	}
	return nil
}

// Begin creates the table with the layout s if it does not exist yet. Index creates the indexes
// of a first copy at its end: that takes a fraction of the time and of the writes, because rows
// come in the order of their ids and not of their names.
func (c *Copy) Begin(ctx context.Context, s revlog.Schema) error {
	if err := c.Accepts(s); err != nil {
		return err
	}
	c.masterSchema = s
	if c.schema.NameType != "" {
		if c.notes.Complete { // the master's kine may have added indexes
			return c.Index(ctx)
		}
		return nil
	}
	return c.create(ctx, table(s))
}

// Index creates the indexes that are missing. The error is revlog.ErrMismatch if the rows do not allow
// them.
func (c *Copy) Index(ctx context.Context) error {
	var st []string
	for _, n := range c.masterSchema.Indexes {
		if !slices.Contains(c.schema.Indexes, n) {
			st = append(st, indexes[n])
		}
	}
	if len(st) == 0 {
		return nil
	}
	err := c.create(ctx, st...)
	if isConstraint(err) {
		return fmt.Errorf("%w: %w", revlog.ErrMismatch, err)
	}
	return err
}

func (c *Copy) create(ctx context.Context, statements ...string) error {
	return c.inTx(ctx, func(tx *sql.Tx) (err error) {
		for _, st := range statements {
			if _, err := tx.ExecContext(ctx, st); err != nil {
				return fmt.Errorf("create the tables of the replica: %w", err)
			}
		}
		c.schema, err = readSchema(ctx, tx)
		return err
	})
}

// SetNotes writes the notes into the open transaction, if they changed.
func (c *Copy) SetNotes(ctx context.Context, n revlog.Notes) error {
	ctx = context.WithoutCancel(ctx)
	if n.Equal(&c.notes) {
		return nil
	}
	return c.inTx(ctx, func(tx *sql.Tx) error {
		if err := writeNotes(ctx, tx, n); err != nil {
			return err
		}
		c.notes = n
		return nil
	})
}

// Apply adds rows, which must come in the order of their ids.
//
// It uses REPLACE, which matters once there are indexes. If a new row has the (name,
// prev_revision) of an old one, the master has compacted the old one away (its index is unique,
// too), and only the list of survivors that would say so is still to come.
//
// The end of ctx does not interrupt Apply, Retain, Mark and SetNotes: where a statement is
// interrupted, SQLite rolls back the whole transaction, with everything that waits in it.
func (c *Copy) Apply(ctx context.Context, rows []revlog.Row) error {
	ctx = context.WithoutCancel(ctx)
	return c.inTx(ctx, func(*sql.Tx) error {
		for i := range rows {
			r := &rows[i]
			if r.ID <= c.pos {
				return fmt.Errorf("revision %d came after %d", r.ID, c.pos)
			}
			if _, err := c.insert.ExecContext(ctx, r.ID, r.Name, r.Created, r.Deleted, r.CreateRevision, r.PrevRevision, r.Lease, r.Value, r.OldValue); err != nil {
				return fmt.Errorf("write revision %d of %q: %w", r.ID, r.Name, err)
			}
			c.pos = r.ID
			c.dirty += int64(r.Size())
		}
		return nil
	})
}

// Retain deletes the rows with after < id <= upTo that are not in the list, and compares the
// others. It returns the number of deleted rows. The error is revlog.ErrMismatch if the master has a
// row there that the copy lacks or has differently. Retain itself adds the rows with which kine
// filled a gap later, because nothing but their id is in them.
func (c *Copy) Retain(ctx context.Context, after, upTo int64, list []revlog.Survivor) (deleted int, err error) {
	ctx = context.WithoutCancel(ctx)
	err = c.inTx(ctx, func(tx *sql.Tx) error {
		list, err := withoutCompacted(ctx, tx, after, upTo, list)
		if err != nil {
			return fmt.Errorf("compare the replica: %w", err)
		}
		gone, fill, err := c.compareSurvivors(ctx, tx, after, upTo, list)
		if err != nil {
			return err
		}
		if len(gone) > 0 {
			del, err := tx.PrepareContext(ctx, `DELETE FROM kine WHERE id = ?`)
			if err != nil {
				return fmt.Errorf("follow the compaction: %w", err)
			}
			defer del.Close()
			for _, id := range gone {
				if _, err := del.ExecContext(ctx, id); err != nil {
					return fmt.Errorf("follow the compaction at revision %d: %w", id, err)
				}
			}
		}
		for _, id := range fill {
			r := gapRow(id)
			if _, err := c.insert.ExecContext(ctx, r.ID, r.Name, r.Created, r.Deleted, r.CreateRevision, r.PrevRevision, r.Lease, nil, nil); err != nil {
				return fmt.Errorf("fill the gap at revision %d: %w", id, err)
			}
		}
		deleted = len(gone)
		return nil
	})
	return deleted, err
}

// compareSurvivors walks through the rows and the list in parallel. It returns the ids to
// delete and the gaps to fill.
func (c *Copy) compareSurvivors(ctx context.Context, tx *sql.Tx, after, upTo int64, list []revlog.Survivor) (gone, fill []int64, err error) {
	rows, err := tx.QueryContext(ctx, `SELECT `+metaColumns+` FROM kine WHERE id > ? AND id <= ? ORDER BY id`, after, upTo)
	if err != nil {
		return nil, nil, fmt.Errorf("compare the replica: %w", err)
	}
	defer rows.Close()
	missing := func(s revlog.Survivor, here string) error {
		if s.Meta == revlog.NoMeta { // a new replica could not be made
			return fmt.Errorf("the replica lacks revision %d, and the master's datastore is damaged", s.ID)
		}
		if g := gapRow(s.ID); g.Meta() != s.Meta {
			return fmt.Errorf("%w: revision %d, here: %s", revlog.ErrMismatch, s.ID, here)
		}
		fill = append(fill, s.ID)
		return nil
	}
	i := 0
	for rows.Next() {
		row, err := scanMeta(rows)
		if err != nil {
			return nil, nil, fmt.Errorf("compare the replica: %w", err)
		}
		for ; i < len(list) && list[i].ID < row.ID; i++ {
			if err := missing(list[i], "nothing"); err != nil {
				return nil, nil, err
			}
		}
		if i == len(list) || list[i].ID != row.ID {
			gone = append(gone, row.ID)
			continue
		}
		if list[i].Meta != row.Meta() && list[i].Meta != revlog.NoMeta {
			if err := missing(list[i], row.Name); err != nil {
				return nil, nil, err
			}
		}
		i++
	}
	if err := rows.Err(); err != nil {
		return nil, nil, fmt.Errorf("compare the replica: %w", err)
	}
	for ; i < len(list); i++ {
		if err := missing(list[i], "nothing"); err != nil {
			return nil, nil, err
		}
	}
	return gone, fill, nil
}

// Mark writes how far the master's log is compacted, and the newest id that it has used. Call
// it when Retain was called for all survivors up to that revision.
func (c *Copy) Mark(ctx context.Context, compacts []revlog.CompactRow, seq int64) error {
	ctx = context.WithoutCancel(ctx)
	q := querier(c.db)
	if c.tx != nil {
		q = c.tx
	}
	had, err := readMarks(ctx, q)
	if err != nil {
		return fmt.Errorf("read the compaction mark: %w", err)
	}
	c.mark = 0
	for _, m := range compacts {
		c.mark = max(c.mark, m.Revision)
	}
	if had.Compact > c.mark { // see Compact
		compacts = had.Compacts
		c.mark = had.Compact
	}
	if slices.Equal(had.Compacts, compacts) && had.Seq >= seq {
		return nil // an unchanged mark costs no write
	}
	return c.inTx(ctx, func(tx *sql.Tx) error {

		for _, m := range compacts {
			if _, err := tx.ExecContext(ctx, `UPDATE kine SET prev_revision = ? WHERE id = ? AND name = ?`, m.Revision, m.ID, revlog.CompactKey); err != nil {
				return fmt.Errorf("write the compaction mark: %w", err)
			}

		}
		for _, m := range had.Compacts { // a second row, left by a bug of old kines, that kine has removed
			if !slices.ContainsFunc(compacts, func(x revlog.CompactRow) bool { return x.ID == m.ID }) {
				if _, err := tx.ExecContext(ctx, `DELETE FROM kine WHERE id = ? AND name = ?`, m.ID, revlog.CompactKey); err != nil {
					return fmt.Errorf("write the compaction mark: %w", err)
				}
			}
		}
		_, err := tx.ExecContext(ctx, `UPDATE sqlite_sequence SET seq = ? WHERE name = 'kine' AND seq < ?`, seq, seq)
		return err
	})
}

// CheckAnchor compares the master's anchor with the same row here. The error is revlog.ErrMismatch if
// they differ.
func (c *Copy) CheckAnchor(ctx context.Context, a revlog.Anchor) error {
	q := querier(c.db)
	if c.tx != nil {
		q = c.tx
	}
	row, err := scanRow(q.QueryRowContext(ctx, `SELECT `+selectColumns+` FROM kine WHERE id = ?`, a.ID))
	if errors.Is(err, sql.ErrNoRows) {
		row, err = gapRow(a.ID), nil // a gap that kine filled after the copy had passed it
	}
	if err != nil {
		return fmt.Errorf("compare the replica with the master: %w", err)
	}
	if row.Sum() != a.Sum {
		return fmt.Errorf("%w: revision %d", revlog.ErrMismatch, a.ID)
	}
	return nil
}

// inTx calls f with the open transaction, and opens one if there is none. After an error the
// transaction is rolled back, with everything that waits in it.
func (c *Copy) inTx(ctx context.Context, f func(*sql.Tx) error) error {
	if c.tx == nil {
		// The transaction outlives ctx: a follower that is stopped still commits what it has.
		tx, err := c.db.BeginTx(context.WithoutCancel(ctx), nil)
		if err != nil {
			return fmt.Errorf("begin to write the replica: %w", err)
		}
		c.tx = tx
	}
	if c.insert == nil && c.schema.NameType != "" {
		ins, err := c.tx.PrepareContext(context.WithoutCancel(ctx), `INSERT OR REPLACE INTO kine(`+rowColumns+`) VALUES(?,?,?,?,?,?,?,?,?)`)
		if err != nil {
			return errors.Join(fmt.Errorf("begin to write the replica: %w", err), c.Rollback(ctx))
		}
		c.insert = ins
	}
	if err := f(c.tx); err != nil {
		if c.dirty > 0 && ctx.Err() == nil { // otherwise no rows were lost: a stop interrupted the creation of indexes
			c.writeErr = err
		}
		return errors.Join(err, c.Rollback(ctx))
	}
	return nil
}

// Commit ends the open transaction and waits for the disk. Without one it does nothing.
func (c *Copy) Commit(ctx context.Context) error {
	if c.tx == nil {
		return nil
	}
	if err := c.takeTx().Commit(); err != nil {
		c.writeErr = fmt.Errorf("commit to the replica: %w", err)
		return errors.Join(c.writeErr, c.reload(context.WithoutCancel(ctx)))
	}
	return nil
}

// Rollback discards the open transaction. Revision and Notes return to what is committed.
func (c *Copy) Rollback(ctx context.Context) error {
	if c.tx == nil {
		return nil
	}
	err := c.takeTx().Rollback()
	if err != nil && !errors.Is(err, sql.ErrTxDone) {
		err = fmt.Errorf("roll back the replica: %w", err)
	} else {
		err = nil
	}
	// Reload after an error, too: on a full disk SQLite may have rolled back by itself.
	return errors.Join(err, c.reload(context.WithoutCancel(ctx)))
}

// reload reads schema, notes and position from the file.
func (c *Copy) reload(ctx context.Context) (err error) {
	c.pos, c.notes = 0, revlog.Notes{}
	if c.schema, err = readSchema(ctx, c.db); errors.Is(err, ErrEmpty) {
		return nil
	} else if err != nil {
		return err
	}
	if c.notes, err = readNotes(ctx, c.db); err != nil {
		return err
	}
	m, err := readMarks(ctx, c.db)
	if err != nil {
		return err
	}
	c.pos = m.Head
	c.mark = m.Compact
	return nil
}

func (c *Copy) takeTx() *sql.Tx {
	tx := c.tx
	c.tx, c.insert, c.dirty = nil, nil, 0
	return tx
}

// Close discards what is not committed, and closes the copy, which empties the WAL.
func (c *Copy) Close(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	return errors.Join(c.Rollback(ctx), c.db.Close())
}
