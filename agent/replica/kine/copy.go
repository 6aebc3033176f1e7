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

// Copy is a standby's replica of kine's table, and the only writer of that file. Only one goroutine may use it.
//
// It writes as little as possible, to spare SD cards. All changes go into one open transaction, which
// Commit ends. The longer the transaction is open, the fewer pages are written: a single row touches a dozen pages,
// and so do a hundred rows of the same objects. Commit appends the pages to the WAL and syncs it. When the WAL has
// walPages pages, SQLite writes each of them into the database once. A kill or a power cut leaves the file
// consistent, and loses only what was not committed, which the standby requests from its master again.
type Copy struct {
	path         string
	db           *sql.DB
	flusher      Flusher
	tx           *sql.Tx   // the open transaction; nil = none
	insert       *sql.Stmt // prepared within tx
	notes        revlog.Notes
	schema       revlog.Schema // of the replica; NameType is "" until the table exists
	masterSchema revlog.Schema // of the master's datastore
	head         int64         // highest id, including the open transaction
	mark         int64         // compaction mark, including the open transaction

	pendingBytes int64 // bytes of rows since the last commit
	writeErr     error // see WriteErr
}

// walPages limits the size of the WAL, in pages of 4 KiB.
const walPages = "1000"

// OpenCopy opens the replica at path, and creates an empty one if there is none. If the file is damaged or not a kine
// database, IsCorrupt(err) or errors.Is(err, ErrSchema) is true: set the file aside with Aside and open again.
func OpenCopy(ctx context.Context, path string) (*Copy, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, fmt.Errorf("create the folder of the replica: %w", err)
	}
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if err := moveStrayWAL(path, 0); err != nil {
			return nil, fmt.Errorf("begin a new replica: %w", err)
		}
	}
	// The replica holds every Secret of the cluster, and SQLite would create it with the umask's mode.
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the replica: %w", err)
	}
	if err := f.Close(); err != nil {
		return nil, fmt.Errorf("open the replica: %w", err)
	}
	// Commit flushes the WAL itself. SQLite would use fsync, which also commits ext4's journal for the file's times.
	db, err := openReadWrite(ctx, path, true, "journal_mode(WAL)", "synchronous(NORMAL)", "wal_autocheckpoint("+walPages+")", "cache_size(-1024)", "journal_size_limit(4194304)")
	if err != nil {
		return nil, fmt.Errorf("open the replica %s: %w", path, err)
	}
	c := &Copy{path: path, db: db, flusher: Flusher{Path: path}}
	if err = c.loadAndCheck(ctx); err == nil {
		err = c.flushLeftovers(ctx)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the replica %s: %w", path, err), c.Close(ctx))
	}
	return c, nil
}

// flushLeftovers opens the WAL, and flushes it if it has content: the last agent may have ended between a commit and
// its flush. The flush of a new, empty file would wait for a busy disk.
func (c *Copy) flushLeftovers(ctx context.Context) error {
	wal, err := c.flusher.openWAL()
	if err != nil {
		return err
	}
	if info, err := wal.Stat(); err != nil || info.Size() == 0 {
		return err
	}
	return c.flusher.Flush(ctx)
}

// loadAndCheck reads the replica's state and, unless the replica is empty, runs SQLite's quick check.
func (c *Copy) loadAndCheck(ctx context.Context) error {
	if err := c.reload(ctx); err != nil || c.schema.NameType == "" {
		return err
	}
	return checkIntegrity(ctx, c.db, c.path, false)
}

// Check runs SQLite's complete check, which compares the indexes with the table. OpenCopy runs only the quick check.
// IsCorrupt tells whether the error means damage.
func (c *Copy) Check(ctx context.Context) error { return checkIntegrity(ctx, c.db, c.path, true) }

// Revision returns the highest id in the replica, including rows that are not committed yet.
func (c *Copy) Revision() int64 { return c.head }

// Notes returns what relevo has noted in the replica, such as its cluster and term, including a change that waits for
// Commit.
func (c *Copy) Notes() revlog.Notes { return c.notes }

// PendingBytes returns the size in bytes of the rows that wait for Commit.
func (c *Copy) PendingBytes() int64 { return c.pendingBytes }

// WriteErr returns the last error that kept rows from the disk, such as a full one. It is nil if
// every row since OpenCopy is committed, or waits for Commit.
func (c *Copy) WriteErr() error { return c.writeErr }

// HasPendingChanges reports whether anything waits for Commit.
func (c *Copy) HasPendingChanges() bool { return c.tx != nil }

// CheckSchema returns ErrSchema if the schema that the master sent has an unknown column type or index.
func (c *Copy) CheckSchema(schema revlog.Schema) error {
	if schema.NameType != "TEXT" && schema.NameType != "INTEGER" {
		return fmt.Errorf("%w: column name has type %q", ErrSchema, schema.NameType)
	}
	for _, name := range schema.Indexes {
		if knownIndexes[name] == "" {
			return fmt.Errorf("%w: index %q", ErrSchema, name)
		}
	}
	return nil
}

// Begin starts the replication of a datastore with the given schema, and creates the table if it is missing. A new
// replica gets its indexes only from CreateMissingIndexes, at the end of the first copy. That takes a fraction of the
// time and of the writes, because rows arrive in the order of their ids and not of their names.
func (c *Copy) Begin(ctx context.Context, schema revlog.Schema) error {
	if err := c.CheckSchema(schema); err != nil {
		return err
	}
	c.masterSchema = schema
	if c.schema.NameType != "" {
		if c.notes.Complete { // the master's kine may have added indexes
			return c.CreateMissingIndexes(ctx)
		}
		return nil
	}
	return c.changeSchema(ctx, createTableStatement(schema))
}

// CreateMissingIndexes creates those of the master's indexes that the replica lacks. The error is revlog.ErrMismatch if
// the rows violate a unique index.
func (c *Copy) CreateMissingIndexes(ctx context.Context) error {
	var statements []string
	for _, name := range c.masterSchema.Indexes {
		if !slices.Contains(c.schema.Indexes, name) {
			statements = append(statements, knownIndexes[name])
		}
	}
	if len(statements) == 0 {
		return nil
	}
	err := c.changeSchema(ctx, statements...)
	if isConstraint(err) {
		return fmt.Errorf("%w: %w", revlog.ErrMismatch, err)
	}
	return err
}

// changeSchema runs CREATE statements in the open transaction, and reads the schema again.
func (c *Copy) changeSchema(ctx context.Context, statements ...string) error {
	return c.inTx(ctx, func(tx *sql.Tx) (err error) {
		for _, statement := range statements {
			if _, err := tx.ExecContext(ctx, statement); err != nil {
				return fmt.Errorf("create the tables of the replica: %w", err)
			}
		}
		c.schema, err = readSchema(ctx, tx)
		return err
	})
}

// SetNotes writes relevo's notes about the replica, such as its cluster and term, into the open transaction, if they
// changed.
func (c *Copy) SetNotes(ctx context.Context, notes revlog.Notes) error {
	ctx = context.WithoutCancel(ctx)
	if notes.Equal(&c.notes) {
		return nil
	}
	return c.inTx(ctx, func(tx *sql.Tx) error {
		if err := updateNotes(ctx, tx, c.notes, notes); err != nil {
			return err
		}
		c.notes = notes
		return nil
	})
}

// Apply adds rows, which must come in the order of their ids.
//
// It uses REPLACE, which matters once there are indexes. If a new row has the (name, prev_revision) of an old one,
// the master has compacted the old one away, since its index is unique too. The news of that compaction has
// just not arrived yet.
//
// The end of ctx does not interrupt Apply, RepeatCompaction, SetCompactionMark and SetNotes: after an interrupted
// statement, SQLite rolls back the whole transaction, with all uncommitted rows.
func (c *Copy) Apply(ctx context.Context, rows []revlog.Row) error {
	ctx = context.WithoutCancel(ctx)
	return c.inTx(ctx, func(*sql.Tx) error {
		for i := range rows {
			row := &rows[i]
			if row.ID <= c.head {
				return fmt.Errorf("revision %d came after %d", row.ID, c.head)
			}
			if _, err := c.insert.ExecContext(ctx, row.ID, row.Name, row.Created, row.Deleted, row.CreateRevision, row.PrevRevision, row.Lease, row.Value, row.OldValue); err != nil {
				return fmt.Errorf("write revision %d of %q: %w", row.ID, row.Name, err)
			}
			c.head = row.ID
			c.pendingBytes += int64(row.Size())
		}
		return nil
	})
}

// RepeatCompaction repeats the master's compaction for after < id <= upTo. list has the rows that the master still has
// in that range (the survivors). It deletes the other rows, and returns their number.
//
// The error is revlog.ErrMismatch if a listed row is missing from the replica or differs. The placeholders with which
// kine fills an unused id (see gapRow) are the exception: kine may write one after the replica has passed its id, so it
// is created here from the id alone.
func (c *Copy) RepeatCompaction(ctx context.Context, after, upTo int64, list []revlog.Survivor) (deleted int, err error) {
	ctx = context.WithoutCancel(ctx)
	err = c.inTx(ctx, func(tx *sql.Tx) error {
		list, err := withoutCompacted(ctx, tx, after, upTo, list)
		if err != nil {
			return fmt.Errorf("compare the replica: %w", err)
		}
		obsolete, gaps, err := c.compareSurvivors(ctx, tx, after, upTo, list)
		if err != nil {
			return err
		}
		if len(obsolete) > 0 {
			remove, err := tx.PrepareContext(ctx, `DELETE FROM kine WHERE id = ?`)
			if err != nil {
				return fmt.Errorf("follow the compaction: %w", err)
			}
			defer remove.Close()
			for _, id := range obsolete {
				if _, err := remove.ExecContext(ctx, id); err != nil {
					return fmt.Errorf("follow the compaction at revision %d: %w", id, err)
				}
			}
		}
		for _, id := range gaps {
			gap := gapRow(id)
			if _, err := c.insert.ExecContext(ctx, gap.ID, gap.Name, gap.Created, gap.Deleted, gap.CreateRevision, gap.PrevRevision, gap.Lease, nil, nil); err != nil {
				return fmt.Errorf("fill the gap at revision %d: %w", id, err)
			}
		}
		deleted = len(obsolete)
		return nil
	})
	return deleted, err
}

// compareSurvivors compares the replica's rows in a range with the list of the rows that the master's compaction has
// left there (the survivors); both are ordered by id. It returns the ids of the rows that the master no longer has, and
// the ids at which the replica lacks one of kine's placeholder rows (see gapRow). Any other difference is an error.
func (c *Copy) compareSurvivors(ctx context.Context, tx *sql.Tx, after, upTo int64, list []revlog.Survivor) (obsolete, gaps []int64, err error) {
	rows, err := tx.QueryContext(ctx, `SELECT `+metaColumns+` FROM kine WHERE id > ? AND id <= ? ORDER BY id`, after, upTo)
	if err != nil {
		return nil, nil, fmt.Errorf("compare the replica: %w", err)
	}
	defer rows.Close()
	// handleMissing deals with a survivor that the replica lacks, which is acceptable only for a gap row. here
	// describes what the replica has at that id.
	handleMissing := func(survivor revlog.Survivor, here string) error {
		if survivor.MetaChecksum == revlog.UnknownChecksum { // not ErrMismatch: a damaged master could not supply a new replica
			return fmt.Errorf("the replica lacks revision %d, and the master's datastore is damaged", survivor.ID)
		}
		if gap := gapRow(survivor.ID); gap.MetaChecksum() != survivor.MetaChecksum {
			return fmt.Errorf("%w: revision %d, here: %s", revlog.ErrMismatch, survivor.ID, here)
		}
		gaps = append(gaps, survivor.ID)
		return nil
	}
	i := 0
	for rows.Next() {
		row, err := scanMeta(rows)
		if err != nil {
			return nil, nil, fmt.Errorf("compare the replica: %w", err)
		}
		for ; i < len(list) && list[i].ID < row.ID; i++ {
			if err := handleMissing(list[i], "nothing"); err != nil {
				return nil, nil, err
			}
		}
		if i == len(list) || list[i].ID != row.ID {
			obsolete = append(obsolete, row.ID)
			continue
		}
		if list[i].MetaChecksum != row.MetaChecksum() && list[i].MetaChecksum != revlog.UnknownChecksum {
			if err := handleMissing(list[i], row.Name); err != nil {
				return nil, nil, err
			}
		}
		i++
	}
	if err := rows.Err(); err != nil {
		return nil, nil, fmt.Errorf("compare the replica: %w", err)
	}
	for ; i < len(list); i++ {
		if err := handleMissing(list[i], "nothing"); err != nil {
			return nil, nil, err
		}
	}
	return obsolete, gaps, nil
}

// SetCompactionMark records how far the master's log is compacted. compacts are the master's compact_rev_key rows, in
// which kine stores that revision, and seq is the highest id that the master has used. Call it after RepeatCompaction
// has covered all revisions up to the mark. The replica's mark never moves back.
func (c *Copy) SetCompactionMark(ctx context.Context, compacts []revlog.CompactRow, seq int64) error {
	ctx = context.WithoutCancel(ctx)
	q := querier(c.db)
	if c.tx != nil {
		q = c.tx
	}
	stored, err := readMarks(ctx, q)
	if err != nil {
		return fmt.Errorf("read the compaction mark: %w", err)
	}
	c.mark = 0
	for _, row := range compacts {
		c.mark = max(c.mark, row.Revision)
	}
	if stored.Compact > c.mark { // the replica has compacted itself ahead of the master, see Compact
		compacts = stored.CompactRows
		c.mark = stored.Compact
	}
	if slices.Equal(stored.CompactRows, compacts) && stored.HighestUsedID >= seq {
		return nil // an unchanged mark costs no write
	}
	return c.inTx(ctx, func(tx *sql.Tx) error {
		for _, row := range compacts {
			if _, err := tx.ExecContext(ctx, `UPDATE kine SET prev_revision = ? WHERE id = ? AND name = ?`, row.Revision, row.ID, revlog.CompactKey); err != nil {
				return fmt.Errorf("write the compaction mark: %w", err)
			}
		}
		for _, row := range stored.CompactRows { // a bug of old kines left a second row, which the master's kine has now removed
			if !slices.ContainsFunc(compacts, func(x revlog.CompactRow) bool { return x.ID == row.ID }) {
				if _, err := tx.ExecContext(ctx, `DELETE FROM kine WHERE id = ? AND name = ?`, row.ID, revlog.CompactKey); err != nil {
					return fmt.Errorf("write the compaction mark: %w", err)
				}
			}
		}
		_, err := tx.ExecContext(ctx, `UPDATE sqlite_sequence SET seq = ? WHERE name = 'kine' AND seq < ?`, seq, seq)
		return err
	})
}

// CheckAnchor tests whether the replica has the master's history. The anchor is the id and checksum of one of the
// master's rows. The error is revlog.ErrMismatch unless the replica has the same row.
func (c *Copy) CheckAnchor(ctx context.Context, anchor revlog.Anchor) error {
	q := querier(c.db)
	if c.tx != nil {
		q = c.tx
	}
	row, err := scanRow(q.QueryRowContext(ctx, `SELECT `+selectColumns+` FROM kine WHERE id = ?`, anchor.ID))
	if errors.Is(err, sql.ErrNoRows) {
		// kine may have filled a gap at this id after the replica had passed it.
		row = gapRow(anchor.ID)
		err = nil
	}
	if err != nil {
		return fmt.Errorf("compare the replica with the master: %w", err)
	}
	if row.Sum() != anchor.Sum {
		return fmt.Errorf("%w: revision %d", revlog.ErrMismatch, anchor.ID)
	}
	return nil
}

// inTx calls do with the open transaction, and opens one if there is none. After an error it rolls the transaction
// back, with all uncommitted rows.
func (c *Copy) inTx(ctx context.Context, do func(*sql.Tx) error) error {
	if c.tx == nil {
		// The transaction outlives ctx: a follower that is stopped still commits what it has.
		tx, err := c.db.BeginTx(context.WithoutCancel(ctx), nil)
		if err != nil {
			return fmt.Errorf("begin to write the replica: %w", err)
		}
		c.tx = tx
	}
	if c.insert == nil && c.schema.NameType != "" {
		insert, err := c.tx.PrepareContext(context.WithoutCancel(ctx), `INSERT OR REPLACE INTO kine(`+rowColumns+`) VALUES(?,?,?,?,?,?,?,?,?)`)
		if err != nil {
			return errors.Join(fmt.Errorf("begin to write the replica: %w", err), c.Rollback(ctx))
		}
		c.insert = insert
	}
	if err := do(c.tx); err != nil {
		if c.pendingBytes > 0 && ctx.Err() == nil { // a stop that interrupts the creation of indexes is not a failure to write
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
	err := c.takeTx().Commit()
	if err == nil && !offCopyFlush {
		err = c.flusher.Flush(ctx)
	}
	if err != nil {
		c.writeErr = fmt.Errorf("commit to the replica: %w", err)
		return errors.Join(c.writeErr, c.reload(context.WithoutCancel(ctx)))
	}
	return nil
}

// Rewrite writes the committed rows to the disk again, after a Commit has failed. See [Flusher].
func (c *Copy) Rewrite(ctx context.Context) error {
	if err := rewriteWAL(ctx, c.db, c.path); err != nil {
		return err
	}
	return Sync(c.path)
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

// reload reads the schema, the notes and the position from the file. They are empty if the table does not exist yet.
func (c *Copy) reload(ctx context.Context) (err error) {
	c.head = 0
	c.notes = revlog.Notes{}
	if c.schema, err = readSchema(ctx, c.db); errors.Is(err, ErrEmpty) {
		return nil
	} else if err != nil {
		return err
	}
	if c.notes, err = readNotes(ctx, c.db); err != nil {
		return err
	}
	marks, err := readMarks(ctx, c.db)
	if err != nil {
		return err
	}
	c.head = marks.Head
	c.mark = marks.Compact
	return nil
}

// takeTx returns the open transaction for the caller to end, and clears the state that belongs to it.
func (c *Copy) takeTx() *sql.Tx {
	tx := c.tx
	c.tx = nil
	c.insert = nil
	c.pendingBytes = 0
	return tx
}

// Close discards what is not committed, and closes the replica, which empties the WAL.
func (c *Copy) Close(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	defer c.flusher.Close()
	return errors.Join(c.Rollback(ctx), c.db.Close())
}
