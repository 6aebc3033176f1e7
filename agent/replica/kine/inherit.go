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

// BecomeCopy is the reverse of Install: it renames the datastore at path to copyPath, in the place of a copy that
// is closed, and gives it these notes. kine must not run. Until the rename the datastore stays one that kine can
// serve, and after it the copy is whole.
func BecomeCopy(ctx context.Context, path, copyPath string, n revlog.Notes) error {
	fail := func(err error) error { return fmt.Errorf("make %s the replica %s: %w", path, copyPath, err) }
	if err := WriteNotes(ctx, path, n); err != nil {
		return fail(err)
	}
	// SQLite would apply a WAL that the old copy has left to the new one. The database goes first, as in Aside.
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
