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

// notesFile returns the path of a file that repeats the database's notes, for readers that come while etcd has the
// database locked.
func notesFile(dataDir string) string { return filepath.Join(memberDir(dataDir), "relevo.json") }

// maxNotesBytes limits the size of the notes file.
const maxNotesBytes = 64 << 10

// ReadNotes returns what relevo has noted about the database in a data directory, such as its cluster and term. While
// etcd has the database locked, the notes come from a file beside it. They are empty if relevo never wrote any.
func ReadNotes(dataDir string) (notes revlog.Notes, err error) {
	notes, err = ReadCopyNotes(Database(dataDir))
	if !errors.Is(err, ErrInUse) {
		return notes, err
	}
	return ReadNotesFile(dataDir)
}

// WriteNotes replaces what relevo has noted about the database in a data directory, both in the database and in the
// file that repeats it. etcd must not run.
func WriteNotes(dataDir string, notes revlog.Notes) error {
	if err := updateMember(dataDir, func(tx *bolt.Tx) error { return writeNotes(tx, &notes) }); err != nil {
		return err
	}
	return writeNotesFile(dataDir, notes)
}

// ReadCopyNotes returns what relevo has noted in a database that no etcd has open, such as a replica.
func ReadCopyNotes(path string) (notes revlog.Notes, err error) {
	err = viewDatabase(path, func(tx *bolt.Tx) error {
		notes, err = readNotes(tx)
		return err
	})
	return notes, err
}

// ReadNotesFile returns what relevo has noted about etcd's database, from the file beside the database. Unlike the
// database, that file can be read while etcd runs. The notes are empty if there is no such file.
func ReadNotesFile(dataDir string) (notes revlog.Notes, err error) {
	data, err := durable.ReadBounded(notesFile(dataDir), maxNotesBytes)
	if errors.Is(err, os.ErrNotExist) {
		return notes, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &notes)
	}
	if err != nil {
		return notes, fmt.Errorf("read the notes beside etcd's database: %w", err)
	}
	return notes, nil
}

// Info describes a copy that Verify has checked.
type Info struct {
	MaxID   int64 // newest revision
	Compact int64
	Notes   revlog.Notes
}

// Verify checks a replica for damage, and returns its position and notes. Nothing may write to the file meanwhile.
// full also checks the values and the list of free pages.
func Verify(ctx context.Context, path string, full bool) (info Info, err error) {
	err = viewDatabase(path, func(tx *bolt.Tx) (err error) {
		if info.MaxID, info.Compact, err = readPosition(tx); err == nil {
			info.Notes, err = readNotes(tx)
		}
		if err == nil {
			err = checkDatabase(ctx, tx, full)
		}
		return err
	})
	if err != nil {
		return info, fmt.Errorf("verify %s: %w", path, err)
	}
	return info, nil
}

// Aside moves the database, log and membership in a data directory out of the way, and returns their new path, or ""
// if there were none. It leaves alone what Install has put there for the same term, so it may be called again after a
// crash. etcd must not run.
func Aside(dataDir string, term uint64) (string, error) {
	member := memberDir(dataDir)
	removeEmptyMember(dataDir)
	if _, err := os.Stat(member); errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	notes, err := ReadNotes(dataDir)
	if err == nil && term != 0 && notes.Installed == term {
		return "", nil
	}
	return setAside(member, term)
}

// AsideCopy moves a standby's replica out of the way, and returns its new path, or "" if there was none.
func AsideCopy(path string, term uint64) (string, error) {
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return setAside(path, term)
}

// setAside renames path to the next free name for data set aside in this term, prunes older such data, and returns
// the new path.
func setAside(path string, term uint64) (string, error) {
	existing, err := kept.List(path)
	if err != nil {
		return "", fmt.Errorf("set %s aside: %w", path, err)
	}
	sequence := 1
	for _, aside := range existing {
		if aside.Term == term {
			sequence = aside.N + 1
		}
	}
	asidePath := kept.Name(path, term, sequence)
	if err := os.Rename(path, asidePath); err != nil {
		return "", fmt.Errorf("set the data of etcd aside: %w", err)
	}
	return asidePath, errors.Join(durable.Sync(filepath.Dir(path)), kept.Prune(path, term))
}

// Install makes the replica at copyPath the database of a data directory, from which Aside must have moved the old
// data. It may be called again after a crash.
func Install(ctx context.Context, copyPath, dataDir string, term uint64) error {
	fail := func(err error) error { return fmt.Errorf("install %s in %s: %w", copyPath, dataDir, err) }
	member := memberDir(dataDir)
	removeEmptyMember(dataDir)
	if _, err := os.Stat(member); err == nil {
		if notes, err := ReadNotes(dataDir); err == nil && term != 0 && notes.Installed == term {
			return nil
		}
		return fail(errors.New("there is data of etcd already, which must be set aside first"))
	}
	info, err := os.Stat(dataDir)
	if err != nil {
		return fail(err)
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return fail(errors.New("its owner is not known"))
	}
	if _, err := os.Stat(copyPath); err != nil { // updateDatabase would create a missing file
		return fail(err)
	}
	// Note the term in the replica before it moves, so that a repeated call recognises it in the data directory.
	if err := updateDatabase(copyPath, func(tx *bolt.Tx) error {
		notes, err := readNotes(tx)
		if err != nil {
			return err
		}
		notes.Installed = term
		return writeNotes(tx, &notes)
	}); err != nil {
		return fail(err)
	}
	if err := moveIntoDataDir(ctx, copyPath, dataDir, int(owner.Uid), int(owner.Gid)); err != nil {
		return fail(err)
	}
	return nil
}

// moveIntoDataDir moves the replica into the data directory, and gives it to etcd's user. It prepares everything else
// before the one rename, so after a power cut the file is either still the replica or already the datastore. Across
// file systems it copies the file, and the replica remains.
func moveIntoDataDir(ctx context.Context, copyPath, dataDir string, uid, gid int) error {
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
		defer os.Remove(partial) // a failed copy may be what fills the disk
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

// removeEmptyMember removes the empty directories that an interrupted Install has left. Directories with content
// stay.
func removeEmptyMember(dataDir string) {
	_ = syscall.Rmdir(filepath.Dir(Database(dataDir)))
	_ = syscall.Rmdir(memberDir(dataDir))
}

// Restore creates a data directory whose database is a copy of the replica at copyPath. The replica stays.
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

// Bump makes the revisions of a stopped etcd jump ahead by gap, and marks all earlier ones as compacted. So no
// revision that a client has seen is given out again, and clients of the old master list again. A second call for the
// same term does not jump again.
//
// etcd takes its newest revision from its newest entry. So Bump writes an entry at the new revision: the deletion of
// a key that never existed. It also schedules a compaction, which etcd carries out when it starts, and which removes
// that entry.
func Bump(ctx context.Context, dataDir string, term uint64, gap int64) (jump Bumped, err error) {
	var notes revlog.Notes
	err = updateMember(dataDir, func(tx *bolt.Tx) error {
		if notes, err = readNotes(tx); err != nil {
			return err
		}
		if last := len(notes.Forks) - 1; notes.Bumped == term && last >= 0 {
			jump = Bumped{notes.Forks[last].From, notes.Forks[last].Gap}
			return nil
		}
		if notes.Bumped > term || term == 0 || gap <= 0 {
			return fmt.Errorf("it has already jumped for term %d", notes.Bumped)
		}
		// Apply the rest of the log now. etcd would apply it after the jump, at other revisions than its clients were
		// told, and a logged update that names the revision of the previous update would then fail.
		if err := applyLog(ctx, tx, memberDir(dataDir)); err != nil {
			return err
		}
		if jump.From, _, err = readPosition(tx); err != nil {
			return err
		}
		jump.To = max(jump.From, notes.Floor) + gap // clients of a restored backup may have seen revisions up to Floor
		staleKeys, err := findAPIServerKeys(tx)
		if err != nil {
			return err
		}
		// leaseRowName serves as the key that never existed. The addresses of the old API servers are deleted with it.
		for i, name := range append([]string{leaseRowName}, staleKeys...) {
			row := deletionRow(jump.To, name)
			if err := tx.Bucket(keyBucket).Put(encodeEntry(&row, int64(i))); err != nil {
				return err
			}
		}
		notes.Bumped = term
		notes.Boot = ""
		notes.Forks = revlog.AddFork(notes.Forks, revlog.Fork{Term: term, From: jump.From, Gap: jump.To})
		return errors.Join(writeNotes(tx, &notes), tx.Bucket(metaBucket).Put(scheduledCompact, entryKey{jump.To, 0}.bytes()))
	})
	if err == nil {
		err = writeNotesFile(dataDir, notes)
	}
	if err != nil {
		return jump, fmt.Errorf("jump the revision of etcd in %s: %w", dataDir, err)
	}
	return jump, nil
}

// Each API server publishes its address in a key below serverKeyPrefix, which it renews every ten seconds. So a
// search of the newest maxSearchedEntries finds these keys.
const (
	serverKeyPrefix    = "/registry/masterleases/"
	maxSearchedEntries = 10_000
)

// findAPIServerKeys lists the keys in which the old master's API servers published their address, so that Bump can
// delete them. Until it expired, such a key would direct clients in the cluster to a lost host for 15 to 25 s.
func findAPIServerKeys(tx *bolt.Tx) (keys []string, err error) {
	cursor := tx.Bucket(keyBucket).Cursor()
	searched := 0
	for k, v := cursor.Last(); k != nil && searched < maxSearchedEntries; k, v = cursor.Prev() {
		row, _, err := parseEntry(k, v, false)
		if err != nil {
			return nil, err
		}
		if strings.HasPrefix(row.Name, serverKeyPrefix) && !slices.Contains(keys, row.Name) {
			keys = append(keys, row.Name)
		}
		searched++
	}
	return keys, nil
}

// writeNotesFile repeats relevo's notes in a file beside the database, for readers that come while etcd has the
// database locked.
func writeNotesFile(dataDir string, notes revlog.Notes) error {
	data, err := json.Marshal(notes)
	if err != nil {
		return err
	}
	return durable.Replace(notesFile(dataDir), data, 0o600)
}
