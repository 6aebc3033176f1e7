package etcd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	bolt "go.etcd.io/bbolt"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
)

// etcd's data directory has one directory, member, with the database in snap/db and the log in wal. A member's
// log and membership do not fit another host. So Install makes the directory with the database alone. An etcd
// that starts on it begins a log, and makes itself the only member of a new cluster, as its command line
// says. Tried with etcd 3.5, 3.6 and 3.7.

func memberDir(dataDir string) string { return filepath.Join(dataDir, "member") }

// Database returns the path of the database in a data directory.
func Database(dataDir string) string { return filepath.Join(memberDir(dataDir), "snap", "db") }

// notesFile has the notes of the database, for as long as etcd has it open.
func notesFile(dataDir string) string { return filepath.Join(memberDir(dataDir), "relevo.json") }

// maxNotes limits the size of notesFile.
const maxNotes = 64 << 10

// ReadNotes returns the notes of the database in a data directory, whether etcd runs or not. It returns
// empty notes for one that relevo never wrote.
func ReadNotes(dataDir string) (n revlog.Notes, err error) {
	n, err = ReadCopyNotes(Database(dataDir))
	if !errors.Is(err, ErrInUse) {
		return n, err
	}
	return NotesBeside(dataDir)
}

// WriteNotes replaces the notes of the database in a data directory. etcd must not run.
func WriteNotes(dataDir string, n revlog.Notes) error {
	if err := updateMember(dataDir, func(tx *bolt.Tx) error { return writeNotes(tx, &n) }); err != nil {
		return err
	}
	return writeBeside(dataDir, n)
}

// ReadCopyNotes returns the notes of a database that no etcd has open, such as a copy.
func ReadCopyNotes(path string) (n revlog.Notes, err error) {
	err = view(path, func(tx *bolt.Tx) error {
		n, err = readNotes(tx)
		return err
	})
	return n, err
}

// NotesBeside returns the notes of a database that etcd has open.
func NotesBeside(dataDir string) (n revlog.Notes, err error) {
	b, err := durable.ReadBounded(notesFile(dataDir), maxNotes)
	if errors.Is(err, os.ErrNotExist) {
		return n, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &n)
	}
	if err != nil {
		return n, fmt.Errorf("read the notes beside etcd's database: %w", err)
	}
	return n, nil
}

// Info describes a copy that Verify has checked.
type Info struct {
	MaxID   int64 // newest revision
	Compact int64
	Notes   revlog.Notes
}

// Verify checks a copy that nothing writes. full also checks the pages that are free.
func Verify(ctx context.Context, path string, full bool) (in Info, err error) {
	err = view(path, func(tx *bolt.Tx) (err error) {
		if in.MaxID, in.Compact, err = position(tx); err == nil {
			in.Notes, err = readNotes(tx)
		}
		if err == nil {
			err = check(ctx, tx, full)
		}
		return err
	})
	if err != nil {
		return in, fmt.Errorf("verify %s: %w", path, err)
	}
	return in, nil
}

// Aside moves the database, log and membership in a data directory out of the way, and returns where they
// are now; "" if there were none. Called again for the same term, it leaves alone what Install has put
// there. etcd must not run.
func Aside(dataDir string, term uint64) (string, error) {
	member := memberDir(dataDir)
	removeEmptyMember(dataDir)
	if _, err := os.Stat(member); errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	n, err := ReadNotes(dataDir)
	if err == nil && term != 0 && n.Installed == term {
		return "", nil
	}
	return setAside(member, term)
}

// AsideCopy moves a standby's copy out of the way, and returns where it is now; "" if there was none.
func AsideCopy(path string, term uint64) (string, error) {
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return setAside(path, term)
}

func setAside(path string, term uint64) (string, error) {
	list, err := kept.List(path)
	if err != nil {
		return "", fmt.Errorf("set %s aside: %w", path, err)
	}
	n := 1
	for _, a := range list {
		if a.Term == term {
			n = a.N + 1
		}
	}
	to := kept.Name(path, term, n)
	if err := os.Rename(path, to); err != nil {
		return "", fmt.Errorf("set the data of etcd aside: %w", err)
	}
	return to, errors.Join(durable.Sync(filepath.Dir(path)), kept.Prune(path, term))
}

// Install makes the copy the database of a data directory from which Aside has moved the old one. It may be
// called again after a crash.
func Install(ctx context.Context, copyPath, dataDir string, term uint64) error {
	fail := func(err error) error { return fmt.Errorf("install %s in %s: %w", copyPath, dataDir, err) }
	member := memberDir(dataDir)
	removeEmptyMember(dataDir)
	if _, err := os.Stat(member); err == nil {
		if n, err := ReadNotes(dataDir); err == nil && term != 0 && n.Installed == term {
			return nil
		}
		return fail(errors.New("there is data of etcd already, which must be set aside first"))
	}
	fi, err := os.Stat(dataDir)
	if err != nil {
		return fail(err)
	}
	owner, ok := fi.Sys().(*syscall.Stat_t)
	if !ok {
		return fail(errors.New("its owner is not known"))
	}
	if _, err := os.Stat(copyPath); err != nil { // update would create it
		return fail(err)
	}
	if err := update(copyPath, func(tx *bolt.Tx) error {
		n, err := readNotes(tx)
		if err != nil {
			return err
		}
		n.Installed = term
		return writeNotes(tx, &n)
	}); err != nil {
		return fail(err)
	}
	if err := moveIn(ctx, copyPath, dataDir, int(owner.Uid), int(owner.Gid)); err != nil {
		return fail(err)
	}
	return nil
}

// moveIn prepares all else before its one rename. After a power cut the data is thus the replica or the datastore.
func moveIn(ctx context.Context, copyPath, dataDir string, uid, gid int) error {
	member := memberDir(dataDir)
	db := Database(dataDir)
	if err := os.MkdirAll(filepath.Dir(db), 0o700); err != nil {
		return err
	}
	for _, path := range []string{member, filepath.Dir(db), copyPath} {
		if err := durable.GiveTo(path, uid, gid); err != nil {
			return err
		}
	}
	if err := errors.Join(durable.Sync(member), durable.Sync(dataDir)); err != nil {
		return err
	}
	err := os.Rename(copyPath, db)
	if errors.Is(err, syscall.EXDEV) {
		partial := member + ".relevo-new"
		defer os.Remove(partial) // it may be what fills the disk
		err = errors.Join(os.RemoveAll(partial), durable.Copy(ctx, copyPath, partial, 0o600), durable.GiveTo(partial, uid, gid))
		if err == nil {
			err = os.Rename(partial, db)
		}
	}
	if err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(db))
}

// removeEmptyMember removes the directories of an Install that was cut off. It fails on any that has content.
func removeEmptyMember(dataDir string) {
	_ = syscall.Rmdir(filepath.Dir(Database(dataDir)))
	_ = syscall.Rmdir(memberDir(dataDir))
}

// Restore makes a data directory with a copy of the standby's copy, which stays.
func Restore(ctx context.Context, copyPath, dataDir string) error {
	db := Database(dataDir)
	err := os.MkdirAll(filepath.Dir(db), 0o700)
	if err == nil {
		err = durable.Copy(ctx, copyPath, db, 0o600)
	}
	if err != nil {
		return fmt.Errorf("copy %s to %s: %w", copyPath, dataDir, err)
	}
	return nil
}

// Bumped describes a jump of the revisions.
type Bumped struct {
	From int64 // newest revision before the jump
	To   int64 // newest revision after it; everything before is compacted
}

// Bump jumps the revisions of a stopped etcd ahead by gap, and marks all before as compacted. So no revision
// that a client has seen is given out again, and clients of the old master list anew. Called again for the
// same term, it does not jump again.
//
// etcd's newest revision is that of its newest entry. So the jump is an entry: the deletion of a key that
// never existed. etcd removes it when it starts, because it then carries out the compaction that is noted as
// begun.
func Bump(ctx context.Context, dataDir string, term uint64, gap int64) (b Bumped, err error) {
	var n revlog.Notes
	err = updateMember(dataDir, func(tx *bolt.Tx) error {
		if n, err = readNotes(tx); err != nil {
			return err
		}
		if last := len(n.Forks) - 1; n.Bumped == term && last >= 0 {
			b = Bumped{n.Forks[last].From, n.Forks[last].Gap}
			return nil
		}
		if n.Bumped > term || term == 0 || gap <= 0 {
			return fmt.Errorf("it has already jumped for term %d", n.Bumped)
		}
		// etcd would apply the rest of its log after the jump, at other revisions than its clients were told. An
		// update that names the revision of the one before it would then fail.
		if err := applyLog(ctx, tx, memberDir(dataDir)); err != nil {
			return err
		}
		if b.From, _, err = position(tx); err != nil {
			return err
		}
		b.To = max(b.From, n.Floor) + gap
		gone, err := formerServers(tx)
		if err != nil {
			return err
		}
		for i, name := range append([]string{leaseName}, gone...) {
			row := deletion(b.To, name)
			if err := tx.Bucket(keyBucket).Put(entry(&row, int64(i))); err != nil {
				return err
			}
		}
		n.Bumped, n.Boot = term, ""
		n.Forks = revlog.AddFork(n.Forks, revlog.Fork{Term: term, From: b.From, Gap: b.To})
		return errors.Join(writeNotes(tx, &n), tx.Bucket(metaBucket).Put(scheduledCompact, revision{b.To, 0}.bytes()))
	})
	if err == nil {
		err = writeBeside(dataDir, n)
	}
	if err != nil {
		return b, fmt.Errorf("jump the revision of etcd in %s: %w", dataDir, err)
	}
	return b, nil
}

// Each API server keeps its address under a key of its own, which it renews every ten seconds.
const (
	serverKeys  = "/registry/masterleases/"
	maxLastRows = 10_000
)

// formerServers lists the keys with which API servers of the old master tell their address. It looks at the
// last changes only. Left alone, a key would lead what runs in the cluster to a lost host for 15 to 25 s.
func formerServers(tx *bolt.Tx) (keys []string, err error) {
	c := tx.Bucket(keyBucket).Cursor()
	n := 0
	for k, v := c.Last(); k != nil && n < maxLastRows; k, v = c.Prev() {
		row, _, err := parseEntry(k, v, false)
		if err != nil {
			return nil, err
		}
		if strings.HasPrefix(row.Name, serverKeys) && !slices.Contains(keys, row.Name) {
			keys = append(keys, row.Name)
		}
		n++
	}
	return keys, nil
}

func writeBeside(dataDir string, n revlog.Notes) error {
	b, err := json.Marshal(n)
	if err != nil {
		return err
	}
	return durable.Replace(notesFile(dataDir), b, 0o600)
}
