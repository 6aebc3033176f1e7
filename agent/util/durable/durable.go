// Package durable writes small files that survive a power cut: a file has either its old or its
// new content, and a finished write is not lost. It also changes the owner of files; if
// the service lacks the right, the error says what to type.
//
// It writes only where its caller says, and keeps nothing in memory.
package durable

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// Replace writes data to path with mode. It writes a new file beside path, syncs it, renames it
// over the old one, and syncs that. The directory must exist.
func Replace(path string, data []byte, mode fs.FileMode) error {
	return put(path, data, mode, os.Rename)
}

// New works like Replace, but never overwrites a file: if path exists, it changes nothing and
// returns [fs.ErrExist].
func New(path string, data []byte, mode fs.FileMode) error {
	return put(path, data, mode, func(from, to string) error {
		err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE)
		if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) { // some file systems do not support it
			if _, err = os.Lstat(to); err == nil {
				err = fs.ErrExist
			} else {
				err = os.Rename(from, to)
			}
		}
		if err != nil {
			err = &os.PathError{Op: "write", Path: to, Err: err}
		}
		return err
	})
}

func put(path string, data []byte, mode fs.FileMode, rename func(from, to string) error) error {
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, "."+filepath.Base(path)+"-*") // mode 0600 until it is complete
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if _, err = f.Write(data); err == nil {
		err = f.Chmod(mode)
	}
	if err == nil {
		err = f.Sync()
	}
	if err2 := f.Close(); err == nil {
		err = err2
	}
	if err == nil {
		err = rename(f.Name(), path)
	}
	if err != nil {
		return err
	}
	return SyncRenamed(path)
}

// Sync waits until a file, or the list of a directory's files, is on the disk.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Edit changes the text of a file, or of the one that it links to, and keeps its mode and its owner.
func Edit(path string, change func(was []byte) ([]byte, error)) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	fi, err := os.Stat(path)
	if err != nil {
		return err
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text, err := change(raw)
	if err != nil || bytes.Equal(text, raw) {
		return err
	}
	if err := Replace(path, text, fi.Mode().Perm()); err != nil {
		return err
	}
	owner := fi.Sys().(*syscall.Stat_t)
	return GiveTo(path, int(owner.Uid), int(owner.Gid))
}
