package mirror

import (
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// On a 32-bit host os.Root opens no file of 2 GiB, and stat and utimensat know no year after 2038.

const shortTimes = unsafe.Sizeof(unix.Timespec{}.Sec) == 4

// sysUtimensat64 is utimensat_time64 on 386 and ARM, since Linux 5.1.
const sysUtimensat64 = 412

// OpenIn opens a file of any size below a root.
func OpenIn(root *os.Root, path string, flag int, mode os.FileMode) (*os.File, error) {
	return root.OpenFile(path, flag|unix.O_LARGEFILE, mode)
}

// modTime returns the modification time of the entry name in dir, whose status is st; with the name "" of dir itself.
// On 32-bit hosts it uses statx, since st cannot hold years after 2038.
func modTime(dir int, name string, st *unix.Stat_t) time.Time {
	var x unix.Statx_t
	if shortTimes && unix.Statx(dir, name, unix.AT_EMPTY_PATH|unix.AT_SYMLINK_NOFOLLOW, unix.STATX_MTIME, &x) == nil {
		return time.Unix(x.Mtime.Sec, int64(x.Mtime.Nsec))
	}
	return time.Unix(st.Mtim.Unix())
}

// ModTime returns the entry's modification time.
func (e *Entry) ModTime() time.Time { return modTime(e.parent, e.name, &e.Stat) }

// setModTime sets the modification time of the entry name in dir, and follows no link. A time that does not fit a
// 32-bit timespec takes the 64-bit system call; a kernel without that sets 1970.
func setModTime(dir int, name string, t time.Time) error {
	short, err := unix.TimeToTimespec(t)
	if err != nil { // The time does not fit, and short is zero.
		path, err := unix.BytePtrFromString(name)
		if err != nil {
			return err
		}
		// Seconds and nanoseconds of the access time, which stays as it is, and of the modification time.
		times := [4]int64{0, unix.UTIME_OMIT, t.Unix(), int64(t.Nanosecond())}
		_, _, errno := unix.Syscall6(sysUtimensat64, uintptr(dir), uintptr(unsafe.Pointer(path)), uintptr(unsafe.Pointer(&times)), unix.AT_SYMLINK_NOFOLLOW, 0, 0)
		if errno == 0 {
			return nil
		}
	}
	return unix.UtimesNanoAt(dir, name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, short}, unix.AT_SYMLINK_NOFOLLOW)
}
