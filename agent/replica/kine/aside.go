package kine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/util/durable"
)

// Asides lists the datastores that were set aside from path, oldest first.
func Asides(path string) ([]string, error) {
	list, err := kept.List(path)
	paths := make([]string, len(list))
	for i, aside := range list {
		paths[i] = aside.Path
	}
	return paths, err
}

// Aside renames the datastore at path (database, WAL, shared memory) to `<path>.relevo-aside-<term>-<n>`, and removes
// older ones (see package kept). It returns the new path of the database, or "" if there was none.
//
// It may be called again after a crash at any point: it finishes a move that was begun, and leaves alone a datastore
// that Install has put there for the same term. Nothing may have the database open.
func Aside(ctx context.Context, path string, term uint64) (string, error) {
	list, err := kept.List(path)
	if err != nil {
		return "", fmt.Errorf("set %s aside: %w", path, err)
	}
	var asidePath string
	sequence := 1
	for _, aside := range list {
		if aside.Term == term {
			asidePath = aside.Path
			sequence = aside.N + 1
		}
	}
	_, err = os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		// A crash may have come between the moves of the database and of its WAL.
		if err := moveStrayWAL(path, term); err != nil {
			return "", fmt.Errorf("set %s aside: %w", path, err)
		}
		return asidePath, nil
	case err != nil:
		return "", fmt.Errorf("set %s aside: %w", path, err)
	case wasInstalledForTerm(ctx, path, term):
		return asidePath, nil
	default:
		asidePath = kept.Name(path, term, sequence)
		// The database goes first. After a crash between the two moves, a WAL without a database is
		// harmless; a database without its WAL would be an older state that looks complete.
		if err := os.Rename(path, asidePath); err != nil {
			return "", fmt.Errorf("set %s aside: %w", path, err)
		}
	}
	if err := moveWAL(path, asidePath); err != nil {
		return "", fmt.Errorf("set %s aside: %w", path, err)
	}
	return asidePath, kept.Prune(path, term)
}

// moveStrayWAL moves a WAL that lies at path without a database. Such a WAL remains if the power failed between the
// two renames of Aside, possibly in an earlier term. It goes to the newest datastore that was set aside, or gets a
// name of its own if there is none or that datastore has a WAL. It cannot stay: Install refuses to work beside it,
// and SQLite would delete it with the first write to a new database.
func moveStrayWAL(path string, term uint64) error {
	if _, err := os.Lstat(path + "-wal"); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	list, err := kept.ListUpTo(path, term)
	if err != nil {
		return err
	}
	to := kept.Name(path, term, 0)
	if len(list) > 0 {
		newest := list[len(list)-1].Path
		// A program that opened the database since may have left an empty WAL.
		if info, err := os.Lstat(newest + "-wal"); errors.Is(err, os.ErrNotExist) || (err == nil && info.Size() == 0) {
			to = newest
		}
	}
	return moveWAL(path, to)
}

// moveWAL moves the files that SQLite keeps beside a database.
func moveWAL(from, to string) error {
	for _, suffix := range []string{"-wal", "-shm"} {
		if err := os.Rename(from+suffix, to+suffix); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return durable.Sync(filepath.Dir(from))
}
