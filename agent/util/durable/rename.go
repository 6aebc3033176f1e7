package durable

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Rename renames a file or directory whose content is on the disk, and returns when it survives under the new name.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	if err := SyncRenamed(to); err != nil || filepath.Dir(from) == filepath.Dir(to) {
		return err
	}
	return SyncDir(filepath.Dir(from))
}

// SyncRenamed waits until a file or directory survives under the name that it has just got.
//
// Syncing the directory is not enough everywhere. FAT and exFAT keep a file's size and first cluster in its directory
// entry, and Linux fills in a new entry only when it writes the file's inode. Until then the disk has an empty file.
func SyncRenamed(path string) error {
	dir := filepath.Dir(path)
	if !hasInodes(dir) {
		info, err := os.Lstat(path)
		switch {
		case err != nil:
		case info.IsDir():
			err = SyncDir(path)
		case info.Mode().IsRegular():
			err = Sync(path)
		}
		if err != nil {
			return err
		}
	}
	return SyncDir(dir)
}

// SyncDir works like [Sync], but accepts that some network shares cannot sync a directory.
func SyncDir(dir string) error {
	if err := Sync(dir); !errors.Is(err, unix.EINVAL) {
		return err
	}
	return nil
}

// hasInodes reports whether a directory's entries are known to hold only names. A second sync would then cost an SD
// card a flush for nothing.
func hasInodes(dir string) bool {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return false
	}
	switch uint32(fs.Type) { // its type depends on the architecture
	case unix.EXT4_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, unix.TMPFS_MAGIC:
		return true
	}
	return false
}
