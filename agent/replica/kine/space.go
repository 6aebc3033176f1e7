package kine

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"relevo.dev/relevo/health/storage"
)

// spaceMargin is left free for kine's WAL beside a restored datastore.
const spaceMargin = 32 << 20

// CheckSpace checks that the directory of dst has room for the replica at copyPath. On the replica's own file system
// it needs only a margin, because Install renames the file.
func CheckSpace(copyPath, dst string) error {
	need, _, err := spaceNeeded(copyPath, dst)
	if err != nil {
		return err
	}
	return RequireFreeSpace(filepath.Dir(dst), need)
}

// CheckRebuild checks that kine has room to rebuild the database once the replica is installed at dst. Since 0.14.15
// kine does that at each start, by SQLite's VACUUM, which writes the whole database twice: to a temporary file in
// tmp, and to the WAL, which stays. If the rebuild fails, kine goes on without it, but until then the file system is
// full for every program on it.
func CheckRebuild(copyPath, dst, tmp string) error {
	need, size, err := spaceNeeded(copyPath, dst)
	if err != nil {
		return err
	}
	need += size
	if same, err := sameFileSystem(tmp, filepath.Dir(dst)); err != nil {
		return fmt.Errorf("check the space for %s: %w", dst, err)
	} else if same {
		need += size
	} else if err := RequireFreeSpace(tmp, size); err != nil {
		return err
	}
	return RequireFreeSpace(filepath.Dir(dst), need)
}

// MostlyFree reports whether more than half of a database's pages are unused. SQLite uses them again, but only a
// rebuild returns them to the file system.
func MostlyFree(ctx context.Context, path string) (mostly bool, err error) {
	db, err := openReadOnly(ctx, path)
	if err != nil {
		return false, err
	}
	defer db.Close()
	err = db.QueryRowContext(ctx, `SELECT 2 * freelist_count > page_count FROM pragma_freelist_count(), pragma_page_count()`).Scan(&mostly)
	return mostly, err
}

// spaceNeeded returns the free space that Install needs at dst, and the size of the replica.
func spaceNeeded(copyPath, dst string) (need, size int64, err error) {
	replica, err := os.Stat(copyPath)
	if err != nil {
		return 0, 0, fmt.Errorf("check the space for %s: %w", dst, err)
	}
	same, err := sameFileSystem(copyPath, filepath.Dir(dst))
	if err != nil {
		return 0, 0, fmt.Errorf("check the space for %s: %w", dst, err)
	}
	need = spaceMargin
	if !same {
		need += replica.Size()
		if partial, err := os.Stat(dst + tmpSuffix); err == nil { // Install overwrites what an interrupted attempt has left
			need -= partial.Size()
		}
	}
	return need, replica.Size(), nil
}

// sameFileSystem reports whether two paths are on one file system.
func sameFileSystem(a, b string) (bool, error) {
	x, err := fileIDOf(a)
	if err != nil {
		return false, err
	}
	y, err := fileIDOf(b)
	return x.dev == y.dev, err
}

// NoSpaceError is the error of a file system with too little free space.
type NoSpaceError struct {
	Dir        string
	Free, Need int64 // bytes
}

func (e *NoSpaceError) Error() string {
	return fmt.Sprintf("not enough space in %s: %d MiB are free, %d MiB are needed; make room on that file system", e.Dir, e.Free>>20, e.Need>>20)
}

// RequireFreeSpace returns a *NoSpaceError unless the file system of dir has at least need bytes free.
func RequireFreeSpace(dir string, need int64) error {
	free, _, err := storage.Space(dir)
	if err != nil {
		return err
	}
	if int64(free) < need {
		return &NoSpaceError{dir, int64(free), need}
	}
	return nil
}
