package etcd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterr "go.etcd.io/bbolt/errors"

	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/memlock"
)

// Buckets of etcd's database, and the one in which relevo keeps its notes.
var (
	keyBucket   = []byte("key")
	metaBucket  = []byte("meta")
	leaseBucket = []byte("lease")
	noteBucket  = []byte("relevo")
)

// Keys in metaBucket.
var (
	scheduledCompact = []byte("scheduledCompactRev") // a compaction up to here has begun
	finishedCompact  = []byte("finishedCompactRev")  // and has ended
	appliedIndex     = []byte("consistent_index")    // of the newest entry of the log that the database has
	appliedTerm      = []byte("term")                // of that entry; since etcd 3.5
)

// lockWait is how long a read waits for a program that has the database open.
const lockWait = time.Second

// ErrInUse means that etcd, or a writer of the copy, has the database open.
var ErrInUse = errors.New("another program has the database open")

// file is a database that no etcd has open. Each method opens it for a moment, so that an etcd that starts
// does not wait.
type file struct {
	path string
	id   os.FileInfo
}

// OpenFile returns a Reader for a database file that nothing writes, or that a Copy writes now and then.
func OpenFile(path string) (*Reader, error) {
	id, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("open the datastore: %w", err)
	}
	f := &file{path, id}
	if err := f.view(func(*bolt.Tx) error { return nil }); err != nil {
		return nil, err
	}
	return &Reader{db: f}, nil
}

func (f *file) view(do func(tx *bolt.Tx) error) error { return view(f.path, do) }

// view calls do with the database as it is now. The error is ErrInUse if a program has it open.
func view(path string, do func(tx *bolt.Tx) error) error {
	// bbolt would create a missing file, even for reading.
	fi, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("read the datastore: %w", err)
	}
	if fi.Size() < leastBytes {
		return fmt.Errorf("read the datastore %s: %w: it has %d bytes", path, revlog.ErrDamaged, fi.Size())
	}
	err = withBolt(path, &bolt.Options{ReadOnly: true, Timeout: lockWait}, func(db *bolt.DB) error { return db.View(do) })
	if err != nil {
		return fmt.Errorf("read the datastore %s: %w", path, err)
	}
	return nil
}

// leastBytes is the size of an empty database: four pages, of 4 KiB at least.
const leastBytes = 4 * 4096

// withBolt opens a database while do runs.
//
// bbolt maps the file into memory, and panics at a page that is damaged. Where the file is too short, or the
// card cannot read it, the kernel sends a signal, which Go turns into a panic if it is asked to. None of this
// may end the agent.
func withBolt(path string, o *bolt.Options, do func(db *bolt.DB) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", revlog.ErrDamaged, p)
		}
	}()
	var opening *os.File
	o.OpenFile = func(name string, flag int, mode os.FileMode) (f *os.File, err error) {
		opening, err = os.OpenFile(name, flag, mode)
		return opening, err
	}
	defer func() {
		if opening != nil { // Open has panicked, and its mapping would keep the lock for ever
			_ = syscall.Flock(int(opening.Fd()), syscall.LOCK_UN)
			opening.Close()
		}
	}()
	db, err := bolt.Open(path, 0o600, o)
	opening = nil
	if errors.Is(err, bolterr.ErrTimeout) {
		err = ErrInUse
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if fi, err := os.Stat(path); err == nil {
		memlock.Exempt(db.Info().Data, fi.Size())
	}
	return do(db)
}

func (f *file) current() error {
	now, err := os.Stat(f.path)
	if err != nil {
		return fmt.Errorf("look at the datastore: %w", err)
	}
	if !os.SameFile(now, f.id) {
		return fmt.Errorf("%w: %s", revlog.ErrReplaced, f.path)
	}
	return nil
}

func (f *file) close() error { return nil }

// check reads every page of the database, and with full also compares the list of free ones.
func (f *file) check(ctx context.Context, full bool) error {
	return f.view(func(tx *bolt.Tx) error { return check(ctx, tx, full) })
}

func check(ctx context.Context, tx *bolt.Tx, full bool) error {
	b := tx.Bucket(keyBucket)
	if b == nil {
		return ErrEmpty
	}
	readAround(tx)
	last := make([]byte, 0, revisionLen+1)
	err := b.ForEach(func(k, v []byte) error {
		if bytes.Compare(k, last) <= 0 {
			return fmt.Errorf("%w: revisions are out of order", revlog.ErrDamaged)
		}
		last = append(last[:0], k...)
		row, _, err := parseEntry(k, v, full)
		if err != nil {
			return fmt.Errorf("%w: %w", revlog.ErrDamaged, err)
		}
		return cmp.Or(row.CheckValues(), ctx.Err())
	})
	if err != nil || !full {
		return err
	}
	if err := touchPages(tx); err != nil {
		return err
	}
	for bad := range tx.Check() {
		err = errors.Join(err, fmt.Errorf("%w: %w", revlog.ErrDamaged, bad))
	}
	return err
}

// ErrEmpty means that etcd has not begun to use the database.
var ErrEmpty = errors.New("it has no data of etcd yet")

func (f *file) position(context.Context) (head, compact int64, err error) {
	err = f.view(func(tx *bolt.Tx) (err error) {
		head, compact, err = position(tx)
		return err
	})
	return head, compact, err
}

func position(tx *bolt.Tx) (head, compact int64, err error) {
	if meta := tx.Bucket(metaBucket); meta != nil {
		for _, k := range [][]byte{scheduledCompact, finishedCompact} {
			if v := meta.Get(k); len(v) >= 8 {
				compact = max(compact, int64(binary.BigEndian.Uint64(v)))
			}
		}
	}
	b := tx.Bucket(keyBucket)
	if b == nil {
		return 0, 0, ErrEmpty
	}
	if k, _ := b.Cursor().Last(); k != nil {
		r, _, err := parseRevision(k)
		if err != nil {
			return 0, 0, err
		}
		head = r.main
	}
	return max(head, compact), compact, nil
}

func (f *file) notes(context.Context) (n revlog.Notes, err error) {
	err = f.view(func(tx *bolt.Tx) error {
		n, err = readNotes(tx)
		return err
	})
	return n, err
}

func readNotes(tx *bolt.Tx) (n revlog.Notes, err error) {
	b := tx.Bucket(noteBucket)
	if b == nil {
		return n, nil
	}
	err = b.ForEach(func(k, v []byte) error {
		if err := n.Set(string(k), string(v)); err != nil {
			return fmt.Errorf("%w: relevo's note %s=%q: %w", revlog.ErrDamaged, k, v, err)
		}
		return nil
	})
	return n, err
}

func (f *file) objects(ctx context.Context, at int64) (list []revlog.Row, err error) {
	err = f.view(func(tx *bolt.Tx) error {
		list, err = objects(ctx, tx, at)
		return err
	})
	return list, err
}

// objects goes back from a revision, and keeps the first entry of each key.
func objects(ctx context.Context, tx *bolt.Tx, at int64) ([]revlog.Row, error) {
	b := tx.Bucket(keyBucket)
	if b == nil {
		return nil, ErrEmpty
	}
	seen := map[string]struct{}{}
	var list []revlog.Row
	err := backwards(ctx, b, at, func(k, v []byte) (bool, error) {
		row, _, err := parseEntry(k, v, false)
		if _, ok := seen[row.Name]; ok || err != nil {
			return true, err
		}
		seen[row.Name] = struct{}{}
		if !isDeleted(&row) {
			row.Lease = number(0)
			list = append(list, row)
		}
		return true, nil
	})
	return list, err
}

// backwards calls f with the entries from a revision down, until f returns false.
func backwards(ctx context.Context, b *bolt.Bucket, from int64, f func(k, v []byte) (more bool, err error)) error {
	c := b.Cursor()
	before := c.Prev
	if k, _ := c.Seek(revision{min(from, math.MaxInt64-1) + 1, 0}.bytes()); k == nil {
		before = c.Last // nothing is newer
	}
	for k, v := before(); k != nil; k, v = c.Prev() {
		if more, err := f(k, v); err != nil || !more {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

func (f *file) fill(_ context.Context, rows []revlog.Row, _ int64) error {
	return f.view(func(tx *bolt.Tx) error {
		c := tx.Bucket(keyBucket).Cursor()
		for i := range rows {
			found := false
			for k, v := c.Seek(revision{rows[i].ID, 0}.bytes()); k != nil && !found; k, v = c.Next() {
				row, _, err := parseEntry(k, v, true)
				if err != nil {
					return err
				}
				if row.ID != rows[i].ID {
					break
				}
				if found = row.Name == rows[i].Name; found {
					rows[i] = row
					rows[i].Value = bytes.Clone(row.Value)
				}
			}
			if !found {
				return revlog.ErrCompacted
			}
		}
		return nil
	})
}

func (f *file) changes(ctx context.Context, after int64, do func(revlog.Row) bool) error {
	return f.view(func(tx *bolt.Tx) error {
		_, compact, err := position(tx)
		if err != nil {
			return err
		}
		if after < compact {
			return revlog.ErrCompacted
		}
		c := tx.Bucket(keyBucket).Cursor()
		for k, v := c.Seek(revision{after + 1, 0}.bytes()); k != nil; k, v = c.Next() {
			row, _, err := parseEntry(k, v, true)
			if err != nil {
				return err
			}
			row.Value = bytes.Clone(row.Value)
			if !do(row) {
				return nil
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
		return nil
	})
}

func (f *file) ttl(_ context.Context, lease int64) (ttl int64, err error) {
	err = f.view(func(tx *bolt.Tx) error {
		if b := tx.Bucket(leaseBucket); b != nil {
			ttl = leaseTTL(b.Get(binary.BigEndian.AppendUint64(nil, uint64(lease))))
		}
		return nil
	})
	return ttl, err
}
