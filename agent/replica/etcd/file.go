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
	scheduledCompact = []byte("scheduledCompactRev") // revision up to which a compaction has begun
	finishedCompact  = []byte("finishedCompactRev")  // revision up to which a compaction has finished
	appliedIndex     = []byte("consistent_index")    // index of the newest log entry that is applied to the database
	appliedTerm      = []byte("term")                // raft term of that log entry; since etcd 3.5
)

// lockTimeout is how long opening the database waits for another program that has it open.
const lockTimeout = time.Second

// ErrInUse means that etcd, or a writer of the copy, has the database open.
var ErrInUse = errors.New("another program has the database open")

// file implements database for a file that no etcd has open. Each method opens the file only for a moment, so that an
// etcd that starts does not have to wait.
type file struct {
	path string
	id   os.FileInfo // of the file that OpenFile found, to notice when it is replaced
}

// OpenFile returns a Reader for a database file that nothing writes, or that a Copy writes now and then.
func OpenFile(path string) (*Reader, error) {
	id, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("open the datastore: %w", err)
	}
	f := &file{path, id}
	// An empty transaction fails now if the file is in use or is not a database.
	if err := f.view(func(*bolt.Tx) error { return nil }); err != nil {
		return nil, err
	}
	return &Reader{db: f}, nil
}

func (f *file) view(do func(tx *bolt.Tx) error) error { return viewDatabase(f.path, do) }

// viewDatabase calls do in a read transaction. The error is ErrInUse if a program has the database open for writing.
func viewDatabase(path string, do func(tx *bolt.Tx) error) error {
	// bbolt would create a missing file, even for reading.
	info, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("read the datastore: %w", err)
	}
	if info.Size() < minDatabaseBytes {
		return fmt.Errorf("read the datastore %s: %w: it has %d bytes", path, revlog.ErrDamaged, info.Size())
	}
	err = withBolt(path, &bolt.Options{ReadOnly: true, Timeout: lockTimeout}, func(db *bolt.DB) error { return db.View(do) })
	if err != nil {
		return fmt.Errorf("read the datastore %s: %w", path, err)
	}
	return nil
}

// minDatabaseBytes is the size of an empty database: four pages of at least 4 KiB.
const minDatabaseBytes = 4 * 4096

// withBolt opens a database, calls do, and closes the database again. It turns a panic into revlog.ErrDamaged.
//
// bbolt maps the file into memory, and panics at a damaged page. If the file is too short, or the disk cannot read
// it, the kernel sends a signal, which SetPanicOnFault turns into a panic as well. Neither may end the agent.
func withBolt(path string, options *bolt.Options, do func(db *bolt.DB) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", revlog.ErrDamaged, p)
		}
	}()
	var opening *os.File // set only while bolt.Open runs
	options.OpenFile = func(name string, flag int, mode os.FileMode) (f *os.File, err error) {
		opening, err = os.OpenFile(name, flag, mode)
		return opening, err
	}
	defer func() {
		if opening != nil { // bolt.Open has panicked, and its mapping would keep the file locked for ever
			_ = syscall.Flock(int(opening.Fd()), syscall.LOCK_UN)
			opening.Close()
		}
	}()
	// Only the owner may read the file: it holds every Secret of the cluster.
	db, err := bolt.Open(path, 0o600, options)
	opening = nil
	if errors.Is(err, bolterr.ErrTimeout) {
		err = ErrInUse
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	// The agent locks its memory. Exempt the mapped file, or the whole database would be held in RAM.
	if info, err := os.Stat(path); err == nil {
		memlock.Exempt(db.Info().Data, info.Size())
	}
	return do(db)
}

// checkStillValid returns an error if the file has been removed or replaced since OpenFile.
func (f *file) checkStillValid() error {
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

// check calls checkDatabase in a read transaction.
func (f *file) check(ctx context.Context, full bool) error {
	return f.view(func(tx *bolt.Tx) error { return checkDatabase(ctx, tx, full) })
}

// checkDatabase verifies that all entries can be decoded and are in order. With full it also checks their values and
// the other buckets, and runs bbolt's own check, which covers the list of free pages.
func checkDatabase(ctx context.Context, tx *bolt.Tx, full bool) error {
	keys := tx.Bucket(keyBucket)
	if keys == nil {
		return ErrEmpty
	}
	enableReadahead(tx)
	previous := make([]byte, 0, entryKeyLen+1)
	err := keys.ForEach(func(k, v []byte) error {
		if bytes.Compare(k, previous) <= 0 {
			return fmt.Errorf("%w: revisions are out of order", revlog.ErrDamaged)
		}
		previous = append(previous[:0], k...)
		row, _, err := parseEntry(k, v, full)
		if err != nil {
			return fmt.Errorf("%w: %w", revlog.ErrDamaged, err)
		}
		return cmp.Or(row.CheckValues(), ctx.Err())
	})
	if err != nil || !full {
		return err
	}
	if err := checkPages(tx); err != nil {
		return err
	}
	for problem := range tx.Check() {
		err = errors.Join(err, fmt.Errorf("%w: %w", revlog.ErrDamaged, problem))
	}
	return err
}

// ErrEmpty means that etcd has not begun to use the database.
var ErrEmpty = errors.New("it has no data of etcd yet")

func (f *file) position(context.Context) (head, compact int64, err error) {
	err = f.view(func(tx *bolt.Tx) (err error) {
		head, compact, err = readPosition(tx)
		return err
	})
	return head, compact, err
}

// readPosition returns the newest revision and the compaction mark. A compaction counts as soon as it has begun. head
// is at least the mark, because a compaction may have removed the newest entries.
func readPosition(tx *bolt.Tx) (head, compact int64, err error) {
	if meta := tx.Bucket(metaBucket); meta != nil {
		for _, k := range [][]byte{scheduledCompact, finishedCompact} {
			if v := meta.Get(k); len(v) >= 8 {
				compact = max(compact, int64(binary.BigEndian.Uint64(v)))
			}
		}
	}
	keys := tx.Bucket(keyBucket)
	if keys == nil {
		return 0, 0, ErrEmpty
	}
	if k, _ := keys.Cursor().Last(); k != nil {
		newest, _, err := parseEntryKey(k)
		if err != nil {
			return 0, 0, err
		}
		head = newest.main
	}
	return max(head, compact), compact, nil
}

func (f *file) notes(context.Context) (notes revlog.Notes, err error) {
	err = f.view(func(tx *bolt.Tx) error {
		notes, err = readNotes(tx)
		return err
	})
	return notes, err
}

// readNotes returns relevo's notes in the database. They are empty if relevo never wrote any.
func readNotes(tx *bolt.Tx) (notes revlog.Notes, err error) {
	bucket := tx.Bucket(noteBucket)
	if bucket == nil {
		return notes, nil
	}
	err = bucket.ForEach(func(k, v []byte) error {
		if err := notes.Set(string(k), string(v)); err != nil {
			return fmt.Errorf("%w: relevo's note %s=%q: %w", revlog.ErrDamaged, k, v, err)
		}
		return nil
	})
	return notes, err
}

// objects lists the objects that exist at revision at, without values and leases.
func (f *file) objects(ctx context.Context, at int64) (list []revlog.Row, err error) {
	err = f.view(func(tx *bolt.Tx) error {
		list, err = readObjects(ctx, tx, at)
		return err
	})
	return list, err
}

// readObjects lists the objects that exist at revision at, without values and leases. It walks back from that
// revision, so the first entry that it meets for a key is the one that counts.
func readObjects(ctx context.Context, tx *bolt.Tx, at int64) ([]revlog.Row, error) {
	keys := tx.Bucket(keyBucket)
	if keys == nil {
		return nil, ErrEmpty
	}
	seen := map[string]struct{}{}
	var list []revlog.Row
	err := forEachEntryBackwards(ctx, keys, at, func(k, v []byte) (bool, error) {
		row, _, err := parseEntry(k, v, false)
		if _, ok := seen[row.Name]; ok || err != nil {
			return true, err
		}
		seen[row.Name] = struct{}{}
		if !isDeleted(&row) {
			row.Lease = nullIfZero(0) // left out, because a running etcd does not list it either
			list = append(list, row)
		}
		return true, nil
	})
	return list, err
}

// forEachEntryBackwards calls visit with each entry at or below revision from, newest first, until visit returns
// false.
func forEachEntryBackwards(ctx context.Context, keys *bolt.Bucket, from int64, visit func(k, v []byte) (more bool, err error)) error {
	cursor := keys.Cursor()
	first := cursor.Prev
	if k, _ := cursor.Seek(entryKey{min(from, math.MaxInt64-1) + 1, 0}.bytes()); k == nil {
		first = cursor.Last // nothing is newer
	}
	for k, v := first(); k != nil; k, v = cursor.Prev() {
		if more, err := visit(k, v); err != nil || !more {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// fillValues completes rows that have only a revision and a key, by reading their entries from the file. The error is
// revlog.ErrCompacted if an entry no longer exists.
func (f *file) fillValues(_ context.Context, rows []revlog.Row, _ int64) error {
	return f.view(func(tx *bolt.Tx) error {
		cursor := tx.Bucket(keyBucket).Cursor()
		for i := range rows {
			found := false
			for k, v := cursor.Seek(entryKey{rows[i].ID, 0}.bytes()); k != nil && !found; k, v = cursor.Next() {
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

// forEachChange calls visit with each entry above the revision after, oldest first, until visit returns false. The
// error is revlog.ErrCompacted if a compaction may have removed some of these entries.
func (f *file) forEachChange(ctx context.Context, after int64, visit func(revlog.Row) bool) error {
	return f.view(func(tx *bolt.Tx) error {
		_, compact, err := readPosition(tx)
		if err != nil {
			return err
		}
		if after < compact {
			return revlog.ErrCompacted
		}
		cursor := tx.Bucket(keyBucket).Cursor()
		for k, v := cursor.Seek(entryKey{after + 1, 0}.bytes()); k != nil; k, v = cursor.Next() {
			row, _, err := parseEntry(k, v, true)
			if err != nil {
				return err
			}
			row.Value = bytes.Clone(row.Value)
			if !visit(row) {
				return nil
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
		return nil
	})
}

// ttl returns the TTL of an etcd lease in seconds, or 0 if the file does not have the lease.
func (f *file) ttl(_ context.Context, lease int64) (ttl int64, err error) {
	err = f.view(func(tx *bolt.Tx) error {
		if leases := tx.Bucket(leaseBucket); leases != nil {
			ttl = parseLeaseTTL(leases.Get(binary.BigEndian.AppendUint64(nil, uint64(lease))))
		}
		return nil
	})
	return ttl, err
}
