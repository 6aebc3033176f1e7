package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// Info describes a database that Verify has checked.
type Info struct {
	Schema  revlog.Schema
	MaxID   int64 // newest revision
	Compact int64 // the log is compacted up to this revision
	Notes   revlog.Notes
}

// Verify checks a database that nothing writes to, and returns its position and notes. It checks kine's schema, runs
// SQLite's quick_check (with full, its integrity_check, which takes several times as long), and requires the row
// compact_rev_key.
func Verify(ctx context.Context, path string, full bool) (Info, error) {
	var info Info
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return info, fmt.Errorf("verify %s: %w", path, err)
	}
	defer db.Close()
	if info.Schema, err = readSchema(ctx, db); err != nil {
		return info, fmt.Errorf("verify %s: %w", path, err)
	}
	if err := checkIntegrity(ctx, db, path, full); err != nil {
		return info, fmt.Errorf("verify %s: %w", path, err)
	}
	if info.Notes, err = readNotes(ctx, db); err != nil {
		return info, fmt.Errorf("verify %s: %w", path, err)
	}
	marks, err := readMarks(ctx, db)
	if err != nil {
		return info, fmt.Errorf("verify %s: %w", path, err)
	}
	if len(marks.CompactRows) == 0 {
		return info, fmt.Errorf("verify %s: it has no row %s: kine never ran on it, or the replica is incomplete", path, revlog.CompactKey)
	}
	info.MaxID = marks.Head
	info.Compact = marks.Compact
	return info, nil
}

// tmpSuffix marks a database that is being copied from another file system, until it is complete.
const tmpSuffix = ".relevo-new"

// wasInstalledForTerm reports whether the database at path is the replica that Install put there in the promotion for
// term. It is false for a database that cannot be read.
func wasInstalledForTerm(ctx context.Context, path string, term uint64) bool {
	n, err := ReadNotes(ctx, path)
	return err == nil && term != 0 && n.Installed == term
}

// Install moves the replica at copyPath to dst, after Aside has set the old datastore aside, and gives it the old
// one's owner and mode (or the directory's owner and 0600). On one file system it renames the replica; across file
// systems it copies, syncs and renames. It may be called again after a crash: once the database at dst is the one for
// this term, it does nothing.
func Install(ctx context.Context, copyPath, dst string, term uint64) error {
	fail := func(err error) error { return fmt.Errorf("install %s as %s: %w", copyPath, dst, err) }
	if _, err := os.Stat(dst); err == nil {
		if wasInstalledForTerm(ctx, dst, term) {
			return durable.Sync(filepath.Dir(dst))
		}
		return fail(errors.New("there is already a datastore, which must be set aside first"))
	}
	if _, err := os.Stat(dst + "-wal"); err == nil {
		return fail(errors.New("there is the WAL of another database, which must be set aside first"))
	}
	if err := os.MkdirAll(filepath.Dir(dst), 0o700); err != nil {
		return fail(err)
	}
	// Note the term in the replica before it moves, so that a repeated call recognises it at dst.
	if err := editNotesAndCheckpoint(ctx, copyPath, func(n *revlog.Notes) { n.Installed = term }); err != nil {
		return fail(err)
	}
	uid, gid, mode, err := ownerAndMode(dst)
	if err != nil {
		return fail(err)
	}
	src := copyPath
	if err := setOwnerAndMode(src, uid, gid, mode); err != nil {
		return fail(err)
	}
	err = os.Rename(src, dst)
	if errors.Is(err, syscall.EXDEV) {
		tmp := dst + tmpSuffix
		if err := durable.Copy(ctx, src, tmp, mode); err != nil {
			_ = os.Remove(tmp) // it may be what fills the disk
			return fail(err)
		}
		if err := setOwnerAndMode(tmp, uid, gid, mode); err != nil {
			return fail(err)
		}
		err = os.Rename(tmp, dst)
	}
	if err != nil {
		return fail(err)
	}
	if err := durable.Sync(filepath.Dir(dst)); err != nil {
		return fail(err)
	}
	return nil
}

// editNotesAndCheckpoint lets change edit what relevo has noted in a database. It then moves the WAL into the database
// file, so that this one file can be moved.
func editNotesAndCheckpoint(ctx context.Context, path string, change func(*revlog.Notes)) error {
	db, _, err := openToCheckpoint(ctx, path)
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := readSchema(ctx, db); err != nil {
		return err
	}
	notes, err := readNotes(ctx, db)
	if err != nil {
		return err
	}
	before := notes
	change(&notes)
	if !notes.Equal(&before) {
		if err := transact(ctx, db, func(tx *sql.Tx) error { return writeNotes(ctx, tx, notes) }); err != nil {
			return err
		}
	}
	return closeWithoutWAL(ctx, path, db)
}

// openToCheckpoint opens a database for changes that have to be durable only after closeWithoutWAL, and reports
// whether it is in WAL mode. In that mode the commits do not wait for the disk. That is safe, because the checkpoint
// syncs the WAL before it touches the database, and a power cut loses only whole transactions.
func openToCheckpoint(ctx context.Context, path string) (db *sql.DB, walMode bool, err error) {
	if db, err = openReadWrite(ctx, path, false, "synchronous(FULL)"); err != nil {
		return nil, false, err
	}
	var mode string
	if err = db.QueryRowContext(ctx, "PRAGMA journal_mode").Scan(&mode); err == nil && mode == "wal" {
		_, err = db.ExecContext(ctx, "PRAGMA synchronous=NORMAL")
	}
	if err != nil {
		return nil, false, errors.Join(err, db.Close())
	}
	return db, mode == "wal", nil
}

// readerGrace is the time that closeWithoutWAL waits for programs that only read, such as
// `relevo diff-lost`, which has the database open for moments.
const readerGrace = time.Second

// closeWithoutWAL checkpoints and closes a database, so that all its content is in the one file and on disk. The WAL
// stays while another program has the database open, so it tries again for up to readerGrace.
func closeWithoutWAL(ctx context.Context, path string, db *sql.DB) error {
	for begin := time.Now(); ; {
		if err := checkpoint(ctx, db); err != nil {
			return errors.Join(err, db.Close())
		}
		if err := db.Close(); err != nil {
			return err
		}
		// The last connection deletes the WAL when it closes, if it may write.
		if _, err := os.Stat(path + "-wal"); err != nil {
			return durable.Sync(path)
		}
		if time.Since(begin) > readerGrace {
			return fmt.Errorf("%s-wal is still there: another program has the database open", path)
		}
		if !wait.For(ctx, readerGrace/20) {
			return ctx.Err()
		}
		var err error
		if db, err = openReadWrite(ctx, path, false, "synchronous(FULL)"); err != nil {
			return err
		}
	}
}

// checkpoint moves the WAL into the database file, with fsync, and empties it.
func checkpoint(ctx context.Context, q querier) error {
	var busy, pages, moved int64
	if err := q.QueryRowContext(ctx, "PRAGMA wal_checkpoint(TRUNCATE)").Scan(&busy, &pages, &moved); err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	if busy != 0 {
		return errors.New("checkpoint: another program has the database open")
	}
	return nil
}

// ownerAndMode returns the owner and mode for a new datastore at dst: those of the datastore that was last set aside
// from there, or else the directory's owner and 0600.
func ownerAndMode(dst string) (uid, gid int, mode os.FileMode, err error) {
	list, err := kept.List(dst)
	if err != nil {
		return 0, 0, 0, err
	}
	dir := filepath.Dir(dst)
	mode = 0o600
	info, err := os.Stat(dir)
	if len(list) > 0 {
		if old, oldErr := os.Stat(list[len(list)-1].Path); oldErr == nil {
			info = old
			err = nil
			mode = old.Mode().Perm()
		}
	}
	if err != nil {
		return 0, 0, 0, err
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, 0, fmt.Errorf("cannot find the owner of %s", dir)
	}
	return int(stat.Uid), int(stat.Gid), mode, nil
}

func setOwnerAndMode(path string, uid, gid int, mode os.FileMode) error {
	if err := os.Chmod(path, mode); err != nil {
		return err
	}
	return durable.GiveTo(path, uid, gid)
}

// Sync waits until everything that was written to a database is on disk. The program that wrote
// it must have ended. It may have been killed, and then the newest rows are in the WAL.
func Sync(path string) error {
	if err := durable.Sync(path + "-wal"); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return durable.Sync(path)
}
