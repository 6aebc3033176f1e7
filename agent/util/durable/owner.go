package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// ErrOwner means that this process may not change the owner of files.
var ErrOwner = errors.New("relevo.service may not give files to others than root: allow it with `systemctl edit relevo.service`, as docs/own-units.md shows under Owners")

// GiveTo changes the owner and group of path, if they are different. It changes a symbolic link
// itself and not its target.
func GiveTo(path string, uid, gid int) error {
	fi, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok && int(st.Uid) == uid && int(st.Gid) == gid {
		return nil
	}
	return NotOwner(path, uid, gid, os.Lchown(path, uid, gid))
}

// NotOwner turns the error of a chown into advice. It ignores the error if this process is not
// root, as in tests.
func NotOwner(path string, uid, gid int, err error) error {
	switch {
	case err == nil || os.Geteuid() != 0:
		return nil
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%s belongs to uid %d, gid %d: %w", path, uid, gid, ErrOwner)
	}
	return err
}
