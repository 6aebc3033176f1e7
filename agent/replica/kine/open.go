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

// init makes SQLite use open file description locks. A process loses its POSIX locks on a file when it closes any
// descriptor of that file. Another program that then opened the replica would take itself for the only user, and
// delete the WAL under the follower.
func init() {
	_, _ = sqlite.OFDLocking(true) // it fails only on other systems than Linux
}

// dsn returns the file: URI of a database. Pragmas have the form "name(value)".
func dsn(path, mode string, pragmas ...string) (string, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	params := url.Values{}
	params.Set("mode", mode)
	for _, pragma := range pragmas {
		params.Add("_pragma", pragma)
	}
	if mode != "ro" {
		// Take the write lock when a transaction begins, so that it cannot fail later for lack of that lock.
		params.Set("_txlock", "immediate")
	}
	return "file://" + (&url.URL{Path: abs}).EscapedPath() + "?" + params.Encode(), nil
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
	return openDSN(ctx, name)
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
	return openDSN(ctx, name)
}

// openDSN opens the database with that URI, and verifies the connection.
func openDSN(ctx context.Context, name string) (*sql.DB, error) {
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

// Result codes of SQLite. The lowest byte of an extended code is its primary code.
const (
	primaryCodeMask = 0xff

	sqliteCorrupt      = 11
	sqliteFull         = 13
	sqliteConstraint   = 19
	sqliteNotADatabase = 26
	sqliteIOErrWrite   = 778
	sqliteIOErrShmSize = 4874
)

// IsCorrupt reports whether the error means that the file is damaged, and not merely busy or
// out of reach.
func IsCorrupt(err error) bool {
	var sqliteErr *sqlite.Error
	if !errors.As(err, &sqliteErr) {
		return errors.Is(err, revlog.ErrDamaged)
	}
	switch sqliteErr.Code() & primaryCodeMask {
	case sqliteCorrupt, sqliteNotADatabase:
		return true
	}
	return false
}

// isConstraint reports whether err is the violation of a constraint, such as a unique index.
func isConstraint(err error) bool {
	var sqliteErr *sqlite.Error
	return errors.As(err, &sqliteErr) && sqliteErr.Code()&primaryCodeMask == sqliteConstraint
}

// isDiskFull reports whether a write failed for lack of space. SQLite reports an exceeded quota, or a full disk under
// its -shm file, as an I/O error.
func isDiskFull(err error) bool {
	var sqliteErr *sqlite.Error
	if !errors.As(err, &sqliteErr) {
		return false
	}
	switch sqliteErr.Code() {
	case sqliteFull, sqliteIOErrWrite, sqliteIOErrShmSize:
		return true
	}
	return false
}

// checkIntegrity runs SQLite's quick check. With full it runs the complete check instead, which also compares the
// indexes with the table, and then checkValues.
func checkIntegrity(ctx context.Context, q querier, path string, full bool) error {
	defer startPrefetching(path)()
	pragma := "PRAGMA quick_check(1)"
	if full {
		pragma = "PRAGMA integrity_check(1)"
	}
	var result string
	if err := q.QueryRowContext(ctx, pragma).Scan(&result); err != nil {
		return fmt.Errorf("check the database: %w", err)
	}
	if result != "ok" {
		return fmt.Errorf("%w: %s", revlog.ErrDamaged, strings.TrimSpace(result))
	}
	if full {
		return checkValues(ctx, q)
	}
	return nil
}

// fileID distinguishes a file from another that was put in its place.
type fileID struct{ dev, ino uint64 }

// fileIDOf returns the device and inode of a file. It uses only stat: opening and closing the file would drop any
// POSIX locks that this process holds on it.
func fileIDOf(path string) (fileID, error) {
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
