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

// Copy is a standby's copy of the entries, and its only writer. Only one goroutine may use it.
//
// What it is told waits in memory until Commit, which opens the database, writes everything in one
// transaction, waits for the disk, and closes it again. So others can read the copy in between, and an SD
// card is written to once and not for every change.
type Copy struct {
	path  string
	saved state // as on disk
	state       // with what waits
	rows  []revlog.Row
	gone  map[revision]bool // entries on disk that a compaction removed
	bytes int64             // of rows

	writeErr error // see WriteErr
}

type state struct {
	notes   revlog.Notes
	pos     int64 // newest revision
	compact int64
	txID    int // of the last commit
}

// OpenCopy opens the copy at path, or begins an empty one. See Unusable for the error.
func OpenCopy(path string) (*Copy, error) {
	fail := func(err error) (*Copy, error) { return nil, fmt.Errorf("open the replica: %w", err) }
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fail(err)
	}
	c := &Copy{path: path, gone: map[revision]bool{}}
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if err := c.update(func(*bolt.Tx) error { return nil }); err != nil {
			return fail(err)
		}
	}
	if err := c.load(); err != nil {
		return fail(err)
	}
	return c, nil
}

// Unusable reports whether an error means that the copy has to be made again.
func Unusable(err error) bool {
	for _, e := range []error{revlog.ErrDamaged, errEntry, ErrEmpty, bolterr.ErrInvalid, bolterr.ErrChecksum, bolterr.ErrVersionMismatch} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// update writes to the database, and creates it with etcd's buckets if it is missing.
func (c *Copy) update(do func(tx *bolt.Tx) error) error { return update(c.path, do) }

func update(path string, do func(tx *bolt.Tx) error) error {
	// The database holds every Secret of the cluster.
	err := withBolt(path, &bolt.Options{Timeout: lockWait, FreelistType: bolt.FreelistMapType}, func(db *bolt.DB) error {
		return db.Update(func(tx *bolt.Tx) error {
			for _, b := range [][]byte{keyBucket, metaBucket, leaseBucket, noteBucket} {
				if _, err := tx.CreateBucketIfNotExists(b); err != nil {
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

func (c *Copy) load() error {
	var s state
	err := view(c.path, func(tx *bolt.Tx) (err error) {
		s.txID = tx.ID()
		if s.pos, s.compact, err = position(tx); err == nil {
			s.notes, err = readNotes(tx)
		}
		return err
	})
	c.saved, c.state = s, s
	return err
}

// Revision returns the newest revision in the copy, including what waits for Commit.
func (c *Copy) Revision() int64 { return c.pos }

// Notes returns the notes in the copy.
func (c *Copy) Notes() revlog.Notes { return c.notes }

// SetNotes changes them with the next Commit.
func (c *Copy) SetNotes(_ context.Context, n revlog.Notes) error {
	c.notes = n
	return nil
}

// Dirty returns the size in bytes of the rows that wait for Commit.
func (c *Copy) Dirty() int64 { return c.bytes }

// WriteErr returns why rows were lost that were given to the copy since it was opened.
func (c *Copy) WriteErr() error { return c.writeErr }

// Pending reports whether anything waits for Commit.
func (c *Copy) Pending() bool {
	return len(c.rows)+len(c.gone) > 0 || c.pos != c.saved.pos || c.compact != c.saved.compact || !c.notes.Equal(&c.saved.notes)
}

// Check checks the whole file.
func (c *Copy) Check(ctx context.Context) error {
	return view(c.path, func(tx *bolt.Tx) error { return check(ctx, tx, true) })
}

// Accepts checks a layout that came from the network.
func (c *Copy) Accepts(s revlog.Schema) error {
	if s.NameType != Schema.NameType {
		return errors.New("it is kine and not etcd: give all candidates the same `datastore`")
	}
	return nil
}

// Begin begins to follow a datastore with that layout.
func (c *Copy) Begin(_ context.Context, s revlog.Schema) error { return c.Accepts(s) }

// Index has nothing to do: entries are ordered by their revisions.
func (c *Copy) Index(context.Context) error { return nil }

// Apply adds rows, which come in the order of their revisions. All of one revision come together.
func (c *Copy) Apply(_ context.Context, rows []revlog.Row) error {
	for i := range rows {
		if rows[i].ID <= c.pos {
			return fmt.Errorf("revision %d came after %d", rows[i].ID, c.pos)
		}
		if i > 0 && rows[i].ID < rows[i-1].ID {
			return fmt.Errorf("revision %d came after %d", rows[i].ID, rows[i-1].ID)
		}
		c.bytes += int64(rows[i].Size())
	}
	if n := len(rows); n > 0 {
		c.rows = append(c.rows, rows...)
		c.pos = rows[n-1].ID
	}
	return nil
}

// Retain removes the entries with after < revision <= upTo that are not in the list, and compares the
// others. The error is revlog.ErrMismatch if the master has one that the copy lacks.
func (c *Copy) Retain(ctx context.Context, after, upTo int64, list []revlog.Survivor) (deleted int, err error) {
	left := map[revlog.Survivor]int{}
	for _, s := range list {
		left[s]++
	}
	stays := func(r *revlog.Row) bool {
		if r.Name == leaseName {
			return true
		}
		s := survivor(*r)
		if left[s] == 0 {
			return false
		}
		left[s]--
		return true
	}
	err = view(c.path, func(tx *bolt.Tx) error {
		cur := tx.Bucket(keyBucket).Cursor()
		for k, v := cur.Seek(revision{after + 1, 0}.bytes()); k != nil; k, v = cur.Next() {
			row, sub, err := parseEntry(k, v, false)
			if err != nil || row.ID > upTo {
				return err
			}
			rev := revision{row.ID, sub}
			if !c.gone[rev] && !stays(&row) {
				c.gone[rev] = true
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
	c.rows = slices.DeleteFunc(c.rows, func(r revlog.Row) bool {
		drop := r.ID > after && r.ID <= upTo && !stays(&r)
		if drop {
			deleted++
		}
		return drop
	})
	for s, n := range left {
		if n > 0 {
			return deleted, fmt.Errorf("%w: revision %d is missing here", revlog.ErrMismatch, s.ID)
		}
	}
	return deleted, nil
}

// Mark notes how far the master's etcd is compacted. Call it when Retain was called for all survivors up to
// that revision.
func (c *Copy) Mark(_ context.Context, compacts []revlog.CompactRow, _ int64) error {
	for _, m := range compacts {
		c.compact = max(c.compact, m.Revision)
	}
	c.pos = max(c.pos, c.compact) // the newest changes may have been deletions that are compacted away
	return nil
}

// CheckAnchor compares the master's anchor with the same revision here. The error is revlog.ErrMismatch if
// they differ.
func (c *Copy) CheckAnchor(_ context.Context, a revlog.Anchor) error {
	found := false
	err := view(c.path, func(tx *bolt.Tx) error {
		cur := tx.Bucket(keyBucket).Cursor()
		for k, v := cur.Seek(revision{a.ID, 0}.bytes()); k != nil && !found; k, v = cur.Next() {
			row, _, err := parseEntry(k, v, true)
			if err != nil || row.ID != a.ID {
				return err
			}
			found = row.Sum() == a.Sum
		}
		return nil
	})
	if err == nil && !found {
		err = fmt.Errorf("%w: revision %d", revlog.ErrMismatch, a.ID)
	}
	return err
}

// Commit writes what waits, and returns when it is on the disk.
func (c *Copy) Commit(ctx context.Context) error {
	if !c.Pending() {
		return nil
	}
	if err := c.update(c.write); err != nil {
		c.writeErr = err
		return errors.Join(err, c.Rollback(ctx))
	}
	c.saved, c.rows, c.gone, c.bytes = c.state, nil, map[revision]bool{}, 0
	return nil
}

func (c *Copy) write(tx *bolt.Tx) error {
	// bbolt falls back to the commit before if the page of the last one is damaged. These rows would follow a hole.
	if tx.ID() <= c.saved.txID {
		return fmt.Errorf("%w: it has lost its last commit", revlog.ErrDamaged)
	}
	c.txID = tx.ID()
	keys := tx.Bucket(keyBucket)
	for r := range c.gone {
		for _, k := range [][]byte{r.bytes(), append(r.bytes(), tombstone)} {
			if err := keys.Delete(k); err != nil {
				return err
			}
		}
	}
	if err := putRows(tx, c.rows); err != nil {
		return err
	}
	if c.compact != c.saved.compact {
		if err := markCompact(tx, c.compact); err != nil {
			return err
		}
		if err := dropLeases(tx); err != nil {
			return err
		}
	}
	return writeNotes(tx, &c.notes)
}

// putRows writes rows that are newer than all in the database.
func putRows(tx *bolt.Tx, rows []revlog.Row) error {
	keys, leases := tx.Bucket(keyBucket), tx.Bucket(leaseBucket)
	keys.FillPercent = 0.9 // revisions only grow
	sub, last := int64(0), int64(0)
	for i := range rows {
		r := &rows[i]
		if r.Name == leaseName {
			if err := leases.Put(leaseEntry(r.Lease.Int64, r.PrevRevision.Int64)); err != nil {
				return err
			}
			continue
		}
		if sub++; r.ID != last {
			sub, last = 0, r.ID
		}
		if err := keys.Put(entry(r, sub)); err != nil {
			return err
		}
	}
	return nil
}

func markCompact(tx *bolt.Tx, at int64) error {
	meta := tx.Bucket(metaBucket)
	return errors.Join(meta.Put(scheduledCompact, revision{at, 0}.bytes()), meta.Put(finishedCompact, revision{at, 0}.bytes()))
}

func writeNotes(tx *bolt.Tx, n *revlog.Notes) error {
	for _, kv := range n.Pairs() {
		if err := tx.Bucket(noteBucket).Put([]byte(kv[0]), []byte(kv[1])); err != nil {
			return err
		}
	}
	return nil
}

// dropLeases removes the leases that no entry names any more. API servers make a new one each minute.
func dropLeases(tx *bolt.Tx) error {
	leases := tx.Bucket(leaseBucket)
	left := map[int64]bool{}
	err := leases.ForEach(func(k, _ []byte) error {
		if len(k) == 8 {
			left[int64(binary.BigEndian.Uint64(k))] = true
		}
		return nil
	})
	if err != nil || len(left) == 0 {
		return err
	}
	err = tx.Bucket(keyBucket).ForEach(func(k, v []byte) error {
		row, _, err := parseEntry(k, v, false)
		delete(left, row.Lease.Int64)
		return err
	})
	for id := range left {
		err = errors.Join(err, leases.Delete(binary.BigEndian.AppendUint64(nil, uint64(id))))
	}
	return err
}

// Rollback forgets what waits.
func (c *Copy) Rollback(context.Context) error {
	c.state, c.rows, c.gone, c.bytes = c.saved, nil, map[revision]bool{}, 0
	return nil
}

// Close forgets what waits. The database is closed already.
func (c *Copy) Close(ctx context.Context) error { return c.Rollback(ctx) }
