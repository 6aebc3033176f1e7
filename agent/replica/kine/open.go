package kine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"modernc.org/sqlite" // registers the driver "sqlite"; pure Go, so that CGO stays off

	"relevo.dev/relevo/agent/replica/revlog"
)

// POSIX locks end when the process closes any descriptor of the file, as reading ahead does. Another program
// that opened the copy would then take itself for the only one, and delete the WAL under the follower.
func init() {
	_, _ = sqlite.OFDLocking(true) // it fails only on other systems than Linux
}

// dsn returns the file: URI of a database. Pragmas have the form "name(value)".
func dsn(path, mode string, pragmas ...string) (string, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	q := url.Values{}
	q.Set("mode", mode)
	for _, p := range pragmas {
		q.Add("_pragma", p)
	}
	if mode != "ro" {
		q.Set("_txlock", "immediate")
	}
	return "file://" + (&url.URL{Path: abs}).EscapedPath() + "?" + q.Encode(), nil
}

// openReadOnly opens a database for reading. It takes SQLite's read locks in the -shm file,
// which keep a checkpoint from removing the WAL under a reader. It can neither write nor
// checkpoint, nor delete the WAL when it closes, because its descriptor of the database file is
// read-only.
func openReadOnly(ctx context.Context, path string) (*sql.DB, error) {
	if _, err := os.Stat(path); err != nil {
		return nil, err
	}
	name, err := dsn(path, "ro", "busy_timeout(5000)", "query_only(1)", "cache_size(-1024)")
	if err != nil {
		return nil, err
	}
	return open(ctx, name)
}

// openReadWrite opens a database for writing, and with create makes it if it does not exist.
func openReadWrite(ctx context.Context, path string, create bool, pragmas ...string) (*sql.DB, error) {
	mode := "rw"
	if create {
		mode = "rwc"
	}
	name, err := dsn(path, mode, append([]string{"busy_timeout(5000)"}, pragmas...)...)
	if err != nil {
		return nil, err
	}
	return open(ctx, name)
}

func open(ctx context.Context, name string) (*sql.DB, error) {
	db, err := sql.Open("sqlite", name)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1) // saves memory, and no connection waits for a lock of another
	if err := db.PingContext(ctx); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// IsCorrupt reports whether the error means that the file is damaged, and not merely busy or
// out of reach.
func IsCorrupt(err error) bool {
	var e *sqlite.Error
	if !errors.As(err, &e) {
		return errors.Is(err, revlog.ErrDamaged)
	}
	switch e.Code() & 0xff {
	case 11, 26: // SQLITE_CORRUPT, SQLITE_NOTADB
		return true
	}
	return false
}

// isConstraint reports whether rows did not satisfy an index.
func isConstraint(err error) bool {
	var e *sqlite.Error
	return errors.As(err, &e) && e.Code()&0xff == 19 // SQLITE_CONSTRAINT
}

// isFull reports whether a write found no room. SQLite reports a quota, or a full disk under its -shm file, as an I/O error.
func isFull(err error) bool {
	var e *sqlite.Error
	if !errors.As(err, &e) {
		return false
	}
	switch e.Code() {
	case 13, 778, 4874: // SQLITE_FULL, SQLITE_IOERR_WRITE, SQLITE_IOERR_SHMSIZE
		return true
	}
	return false
}

// check runs SQLite's quick check, or with full the one that also compares the indexes with the
// table, and that of the values.
func check(ctx context.Context, q querier, path string, full bool) error {
	defer prefetch(path)()
	pragma := "PRAGMA quick_check(1)"
	if full {
		pragma = "PRAGMA integrity_check(1)"
	}
	var res string
	if err := q.QueryRowContext(ctx, pragma).Scan(&res); err != nil {
		return fmt.Errorf("check the database: %w", err)
	}
	if res != "ok" {
		return fmt.Errorf("%w: %s", revlog.ErrDamaged, strings.TrimSpace(res))
	}
	if full {
		return checkValues(ctx, q)
	}
	return nil
}

// fileID distinguishes a file from another that was put in its place.
type fileID struct{ dev, ino uint64 }

// identify uses only stat. Opening and closing the file would drop the POSIX locks that SQLite
// holds on it in this process.
func identify(path string) (fileID, error) {
	fi, err := os.Stat(path)
	if err != nil {
		return fileID{}, err
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	if !ok {
		return fileID{}, fmt.Errorf("stat %s: %w", path, fs.ErrInvalid)
	}
	return fileID{uint64(st.Dev), uint64(st.Ino)}, nil
}
