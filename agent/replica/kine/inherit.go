package kine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
)

// BecomeCopy is the reverse of Install: it turns the datastore at path into the replica at copyPath, which it
// replaces, and writes the given notes into it. kine must not run, and the old replica must be closed. A crash is
// harmless: before the rename kine can still serve the datastore, and after it the replica is complete.
func BecomeCopy(ctx context.Context, path, copyPath string, notes revlog.Notes) error {
	fail := func(err error) error { return fmt.Errorf("make %s the replica %s: %w", path, copyPath, err) }
	if err := WriteNotes(ctx, path, notes); err != nil {
		return fail(err)
	}
	// Remove the old replica, whose WAL SQLite would apply to the new one. The database goes first, as in Aside.
	for _, suffix := range []string{"", "-wal", "-shm"} {
		if err := os.Remove(copyPath + suffix); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fail(err)
		}
	}
	if err := errors.Join(durable.Sync(filepath.Dir(copyPath)), os.Chmod(path, 0o600)); err != nil {
		return fail(err)
	}
	if err := os.Rename(path, copyPath); err != nil {
		return fail(err)
	}
	if err := errors.Join(durable.Sync(filepath.Dir(copyPath)), durable.Sync(filepath.Dir(path))); err != nil {
		return fail(err)
	}
	return nil
}
