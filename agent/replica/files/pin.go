package files

import (
	"os"

	"golang.org/x/sys/unix"
)

// A rehearsal, a backup or a promotion reads the files of a manifest while the next one may replace it. Some of them are
// other processes, so they tell the mirror by a lock on its directory.

// pin keeps the files of the present manifest in dir, and of later ones, until release is called. Where the directory
// cannot be opened, the reader will say why.
func pin(dir string) (release func()) {
	d, err := os.Open(dir)
	if err != nil {
		return func() {}
	}
	unix.Flock(int(d.Fd()), unix.LOCK_SH) // waits only while isPinned looks
	return func() {
		unix.Flock(int(d.Fd()), unix.LOCK_UN) // a child that is being started shares the descriptor
		d.Close()
	}
}

// isPinned reports whether somebody may still read an earlier manifest's files. Whoever comes later gets the present one.
func isPinned(dir string) bool {
	d, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer d.Close()
	defer unix.Flock(int(d.Fd()), unix.LOCK_UN)
	return unix.Flock(int(d.Fd()), unix.LOCK_EX|unix.LOCK_NB) == unix.EWOULDBLOCK
}
