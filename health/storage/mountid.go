package storage

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// MountID returns a value that changes when the file system of dir is mounted anew. It is valid within one boot.
func MountID(dir string) string {
	// These drivers create a directory in sysfs for each superblock. Its inode number is the same in all mount
	// namespaces, and sysfs does not give it out again. Neither holds for the IDs in mountinfo.
	if device := deviceName(dir); device != "." {
		for _, driver := range []string{"ext4", "xfs", "f2fs"} {
			if inode := inodeOf(filepath.Join("/sys/fs", driver, device)); inode != 0 {
				return fmt.Sprint(inode)
			}
		}
	}
	// Before Linux 6.8 this mount ID may be reused. The device's entry then still reveals a disk that was plugged in again.
	var stat unix.Statx_t
	_ = unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_MNT_ID_UNIQUE, &stat) // Zeros equal no directory that works.
	// A unit with a sandbox gets new mounts at each start, whereas those of PID 1 last.
	var outer unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, "/proc/1/root"+Resolve("/", dir), 0, unix.STATX_MNT_ID_UNIQUE, &outer)
	if err == nil && outer.Dev_major == stat.Dev_major && outer.Dev_minor == stat.Dev_minor {
		stat = outer
	}
	device := fmt.Sprintf("%d:%d", stat.Dev_major, stat.Dev_minor)
	return fmt.Sprintf("%s.%d.%d", device, inodeOf("/sys/dev/block/"+device), stat.Mnt_id)
}

// inodeOf returns the inode number of path, or 0 if it does not exist.
func inodeOf(path string) uint64 {
	var stat unix.Stat_t
	_ = unix.Stat(path, &stat)
	return stat.Ino
}
