package etcd

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"
	bolterr "go.etcd.io/bbolt/errors"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Copy is a standby's replica of etcd's entries, and the only writer of that file. Only one goroutine may use it.
//
// Changes wait in memory until Commit, which opens the database, writes them in one transaction, syncs it and closes
// it again. So others can read the replica between commits, and an SD card is not written to for every change.
type Copy struct {
	path           string
	committed      copyState // as of the last commit
	copyState                // including the pending changes
	pendingRows    []revlog.Row
	pendingDeletes map[entryKey]bool // entries on disk that the master's compaction has removed
	pendingBytes   int64             // size of pendingRows

	writeErr error // see WriteErr
}

// copyState is what a Copy knows of its database without reading it.
type copyState struct {
	notes   revlog.Notes
	head    int64 // newest revision
	compact int64 // compaction mark
	txID    int   // ID of bbolt's transaction of the last commit
}

// OpenCopy opens the replica at path, and creates an empty one if there is none. IsUnusable tells whether an error
// calls for a new replica.
func OpenCopy(path string) (*Copy, error) {
	fail := func(err error) (*Copy, error) { return nil, fmt.Errorf("open the replica: %w", err) }
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fail(err)
	}
	c := &Copy{path: path, pendingDeletes: map[entryKey]bool{}}
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		// An empty transaction creates the file and its buckets.
		if err := c.update(func(*bolt.Tx) error { return nil }); err != nil {
			return fail(err)
		}
	}
	if err := c.load(); err != nil {
		return fail(err)
	}
	return c, nil
}

// IsUnusable reports whether err means that the database is damaged or unreadable, so that it has to be copied again.
func IsUnusable(err error) bool {
	for _, target := range []error{revlog.ErrDamaged, errUnknownEntry, ErrEmpty, bolterr.ErrInvalid, bolterr.ErrChecksum, bolterr.ErrVersionMismatch} {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

// update calls updateDatabase for the replica's file.
func (c *Copy) update(do func(tx *bolt.Tx) error) error { return updateDatabase(c.path, do) }

// updateDatabase calls do in a write transaction. It first creates the file and the buckets, if they are missing.
func updateDatabase(path string, do func(tx *bolt.Tx) error) error {
	err := withBolt(path, &bolt.Options{Timeout: lockTimeout, FreelistType: bolt.FreelistMapType}, func(db *bolt.DB) error {
		return db.Update(func(tx *bolt.Tx) error {
			for _, name := range [][]byte{keyBucket, metaBucket, leaseBucket, noteBucket} {
				if _, err := tx.CreateBucketIfNotExists(name); err != nil {
					return err
				}
			}
			return do(tx)
		})
	})
	if err != nil {
		return fmt.Errorf("write the datastore %s: %w", path, err)
	}
	return nil
}

// load reads the newest revision, the compaction mark and relevo's notes from the file.
func (c *Copy) load() error {
	var loaded copyState
	err := viewDatabase(c.path, func(tx *bolt.Tx) (err error) {
		loaded.txID = tx.ID()
		if loaded.head, loaded.compact, err = readPosition(tx); err == nil {
			loaded.notes, err = readNotes(tx)
		}
		return err
	})
	c.committed = loaded
	c.copyState = loaded
	return err
}

// Revision returns the newest revision in the replica, including the rows that wait for Commit.
func (c *Copy) Revision() int64 { return c.head }

// Notes returns the replica's notes, including a change that waits for Commit.
func (c *Copy) Notes() revlog.Notes { return c.notes }

// SetNotes replaces the notes. The next Commit writes them.
func (c *Copy) SetNotes(_ context.Context, n revlog.Notes) error {
	c.notes = n
	return nil
}

// PendingBytes returns the size in bytes of the rows that wait for Commit.
func (c *Copy) PendingBytes() int64 { return c.pendingBytes }

// WriteErr returns the error of the last failed Commit, whose rows were dropped. It is nil if no Commit has failed
// since OpenCopy.
func (c *Copy) WriteErr() error { return c.writeErr }

// HasPendingChanges reports whether anything waits for Commit.
func (c *Copy) HasPendingChanges() bool {
	return len(c.pendingRows)+len(c.pendingDeletes) > 0 || c.head != c.committed.head || c.compact != c.committed.compact || !c.notes.Equal(&c.committed.notes)
}

// Check reads the whole file, and returns an error if it is damaged.
func (c *Copy) Check(ctx context.Context) error {
	return viewDatabase(c.path, func(tx *bolt.Tx) error { return checkDatabase(ctx, tx, true) })
}

// CheckSchema returns an error if the schema that the master sent is not etcd's.
func (c *Copy) CheckSchema(s revlog.Schema) error {
	if s.NameType != Schema.NameType {
		return errors.New("it is kine and not etcd: give all candidates the same `datastore`")
	}
	return nil
}

// Begin starts the replication of a datastore with the given schema. For etcd it only has to check the schema.
func (c *Copy) Begin(_ context.Context, s revlog.Schema) error { return c.CheckSchema(s) }

// CreateMissingIndexes does nothing, because etcd's database has no indexes: entries are ordered by their revisions.
func (c *Copy) CreateMissingIndexes(context.Context) error { return nil }

// Apply adds rows for the next Commit. They must be ordered by revision, and all rows of one revision must come in
// the same call.
func (c *Copy) Apply(_ context.Context, rows []revlog.Row) error {
	for i := range rows {
		if rows[i].ID <= c.head {
			return fmt.Errorf("revision %d came after %d", rows[i].ID, c.head)
		}
		if i > 0 && rows[i].ID < rows[i-1].ID {
			return fmt.Errorf("revision %d came after %d", rows[i].ID, rows[i-1].ID)
		}
		c.pendingBytes += int64(rows[i].Size())
	}
	if n := len(rows); n > 0 {
		c.pendingRows = append(c.pendingRows, rows...)
		c.head = rows[n-1].ID
	}
	return nil
}

// RepeatCompaction repeats the master's compaction for after < revision <= upTo. survivors lists the entries that the
// master still has in that range. All others are removed, both on disk (at the next Commit) and among the pending rows.
// The error is revlog.ErrMismatch if the replica lacks a listed entry.
func (c *Copy) RepeatCompaction(ctx context.Context, after, upTo int64, survivors []revlog.Survivor) (deleted int, err error) {
	unmatched := map[revlog.Survivor]int{}
	for _, s := range survivors {
		unmatched[s]++
	}
	// matchSurvivor reports whether the master still has a row, and counts that row as found. Rows that only carry an
	// etcd lease are never listed, and always stay.
	matchSurvivor := func(r *revlog.Row) bool {
		if r.Name == leaseRowName {
			return true
		}
		s := survivorOf(*r)
		if unmatched[s] == 0 {
			return false
		}
		unmatched[s]--
		return true
	}
	err = viewDatabase(c.path, func(tx *bolt.Tx) error {
		cursor := tx.Bucket(keyBucket).Cursor()
		for k, v := cursor.Seek(entryKey{after + 1, 0}.bytes()); k != nil; k, v = cursor.Next() {
			row, sub, err := parseEntry(k, v, false)
			if err != nil || row.ID > upTo {
				return err
			}
			key := entryKey{row.ID, sub}
			if !c.pendingDeletes[key] && !matchSurvivor(&row) {
				c.pendingDeletes[key] = true
				deleted++
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	c.pendingRows = slices.DeleteFunc(c.pendingRows, func(r revlog.Row) bool {
		drop := r.ID > after && r.ID <= upTo && !matchSurvivor(&r)
		if drop {
			deleted++
		}
		return drop
	})
	for s, count := range unmatched {
		if count > 0 {
			return deleted, fmt.Errorf("%w: revision %d is missing here", revlog.ErrMismatch, s.ID)
		}
	}
	return deleted, nil
}

// SetCompactionMark records how far the master's etcd is compacted. Call it after RepeatCompaction has covered all
// revisions up to there.
func (c *Copy) SetCompactionMark(_ context.Context, compacts []revlog.CompactRow, _ int64) error {
	for _, mark := range compacts {
		c.compact = max(c.compact, mark.Revision)
	}
	c.head = max(c.head, c.compact) // the newest changes may have been deletions that are compacted away
	return nil
}

// CheckAnchor tests whether the replica has the master's history. anchor is the revision and checksum of one of the
// master's rows. The error is revlog.ErrMismatch unless the file has the same row.
func (c *Copy) CheckAnchor(_ context.Context, anchor revlog.Anchor) error {
	found := false
	err := viewDatabase(c.path, func(tx *bolt.Tx) error {
		cursor := tx.Bucket(keyBucket).Cursor()
		for k, v := cursor.Seek(entryKey{anchor.ID, 0}.bytes()); k != nil && !found; k, v = cursor.Next() {
			row, _, err := parseEntry(k, v, true)
			if err != nil || row.ID != anchor.ID {
				return err
			}
			found = row.Sum() == anchor.Sum
		}
		return nil
	})
	if err == nil && !found {
		err = fmt.Errorf("%w: revision %d", revlog.ErrMismatch, anchor.ID)
	}
	return err
}

// Commit writes the pending changes, and returns when they are on disk. If it fails, they are dropped.
func (c *Copy) Commit(ctx context.Context) error {
	if !c.HasPendingChanges() {
		return nil
	}
	return c.Rewrite(ctx)
}

// Rewrite commits even if nothing is pending. After a failed flush, the last commit may be only in the page cache.
func (c *Copy) Rewrite(ctx context.Context) error {
	if err := c.update(c.writePending); err != nil {
		c.writeErr = err
		return errors.Join(err, c.Rollback(ctx))
	}
	c.committed = c.copyState
	c.clearPending()
	return nil
}

// clearPending empties the buffers of rows and deletions that wait for Commit.
func (c *Copy) clearPending() {
	c.pendingRows = nil
	c.pendingDeletes = map[entryKey]bool{}
	c.pendingBytes = 0
}

// writePending writes the pending deletions, rows, compaction mark and notes in the transaction of a Commit.
func (c *Copy) writePending(tx *bolt.Tx) error {
	// bbolt falls back to the previous commit if the meta page of the last one is damaged. The pending rows would then
	// follow a hole.
	if tx.ID() <= c.committed.txID {
		return fmt.Errorf("%w: it has lost its last commit", revlog.ErrDamaged)
	}
	c.txID = tx.ID()
	keys := tx.Bucket(keyBucket)
	for removed := range c.pendingDeletes {
		// The entry is stored under one of two keys, depending on whether it is a deletion.
		for _, k := range [][]byte{removed.bytes(), append(removed.bytes(), tombstoneMark)} {
			if err := keys.Delete(k); err != nil {
				return err
			}
		}
	}
	if err := putRows(tx, c.pendingRows); err != nil {
		return err
	}
	if c.compact != c.committed.compact {
		if err := markCompacted(tx, c.compact); err != nil {
			return err
		}
		if err := dropUnusedLeases(tx); err != nil {
			return err
		}
	}
	return writeNotes(tx, &c.notes)
}

// putRows writes rows that are newer than all entries in the database. Lease rows go into leaseBucket.
func putRows(tx *bolt.Tx, rows []revlog.Row) error {
	keys := tx.Bucket(keyBucket)
	leases := tx.Bucket(leaseBucket)
	keys.FillPercent = 0.9      // entries are only appended, so pages need little room for insertions
	var lastRevision, sub int64 // sub numbers the changes within one revision
	for i := range rows {
		row := &rows[i]
		if row.Name == leaseRowName {
			if err := leases.Put(encodeLease(row.Lease.Int64, row.PrevRevision.Int64)); err != nil {
				return err
			}
			continue
		}
		sub++
		if row.ID != lastRevision {
			sub = 0
			lastRevision = row.ID
		}
		if err := keys.Put(encodeEntry(row, sub)); err != nil {
			return err
		}
	}
	return nil
}

// markCompacted records a compaction up to revision at as both begun and finished.
func markCompacted(tx *bolt.Tx, at int64) error {
	meta := tx.Bucket(metaBucket)
	return errors.Join(meta.Put(scheduledCompact, entryKey{at, 0}.bytes()), meta.Put(finishedCompact, entryKey{at, 0}.bytes()))
}

// writeNotes stores relevo's notes about the database (its cluster, term and so on) in a bucket that etcd ignores.
func writeNotes(tx *bolt.Tx, n *revlog.Notes) error {
	for _, kv := range n.Pairs() {
		if err := tx.Bucket(noteBucket).Put([]byte(kv[0]), []byte(kv[1])); err != nil {
			return err
		}
	}
	return nil
}

// dropUnusedLeases removes the leases that no entry refers to. They would pile up, because API servers create a new
// lease each minute.
func dropUnusedLeases(tx *bolt.Tx) error {
	leases := tx.Bucket(leaseBucket)
	unused := map[int64]bool{}
	err := leases.ForEach(func(k, _ []byte) error {
		if len(k) == 8 {
			unused[int64(binary.BigEndian.Uint64(k))] = true
		}
		return nil
	})
	if err != nil || len(unused) == 0 {
		return err
	}
	err = tx.Bucket(keyBucket).ForEach(func(k, v []byte) error {
		row, _, err := parseEntry(k, v, false)
		delete(unused, row.Lease.Int64)
		return err
	})
	for id := range unused {
		err = errors.Join(err, leases.Delete(binary.BigEndian.AppendUint64(nil, uint64(id))))
	}
	return err
}

// Rollback drops the changes that wait for Commit.
func (c *Copy) Rollback(context.Context) error {
	c.copyState = c.committed
	c.clearPending()
	return nil
}

// Close drops the changes that wait for Commit. The file is open only during a call, so there is nothing to close.
func (c *Copy) Close(ctx context.Context) error { return c.Rollback(ctx) }
