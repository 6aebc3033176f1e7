package steps

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"relevo.dev/relevo/health/storage"
)

// mountID identifies this boot, and the present mounts of a tree. Unchanged times prove unchanged content only while it
// stays the same: fdatasync does not wait for the times, so a power cut, or a disk that drops off, can leave a file with
// new content under its old ones.
func (h Host) mountID(dir string) string { return h.Boot + "/" + h.Mounts(dir) }

// checkMount fails if a tree's mountID is not the one from before it was read or written.
func (h Host) checkMount(dir, before string) error {
	if h.mountID(dir) != before {
		return fmt.Errorf("the disk with %s was unmounted during the transfer: check its cable and power; `dmesg` tells more", dir)
	}
	return nil
}

// hashMounts is [Host.Mounts] for the real system.
func hashMounts(dir string) string {
	ids := storage.MountID(dir)
	for _, point := range mountsBelow(dir) {
		ids += " " + storage.MountID(point)
	}
	return strconv.FormatUint(xxhash.Sum64String(ids), 16)
}

// mountsBelow returns the mount points inside a directory. What is mounted there is not relevo's to delete.
func mountsBelow(dir string) (points []string) {
	dir = storage.Resolve("/", dir)
	for _, m := range storage.Binds(os.Getpid()) {
		if strings.HasPrefix(m.Point, dir+"/") {
			points = append(points, m.Point)
		}
	}
	return points
}

// identityOf returns the device of a directory, followed by its path within that file system. Unlike its other paths, that
// is the same through each bind mount.
func identityOf(dir string) string {
	dir = storage.Resolve("/", dir)
	disk := storage.Under(dir)
	return disk.Device() + filepath.Join("/", disk.Root, strings.TrimPrefix(dir, disk.Point))
}

// hasDeadMount is [Host.HasDeadMount] for the real system. A disk that drops off returns under another device number,
// since the pods' mounts keep the former one in use.
func (h Host) hasDeadMount(dir string) bool {
	dir = storage.Resolve("/", dir)
	disk := storage.Under(dir)
	// The system disk does not return without a boot. On a disk of the workload alone, no path identifies its data.
	if disk.Point == "" || disk.Point == "/" || len(disk.Point) >= len(filepath.Dir(dir)) {
		return false
	}
	// A mount names its source by the path within the file system, which may itself be mounted from a subdirectory.
	data := storage.Bind{Device: disk.Device(), Root: filepath.Join(disk.Root, strings.TrimPrefix(dir, disk.Point))}
	return len(h.podsMounting(func(m storage.Bind) bool { return isDeadMount(m, data) })) > 0
}

// isDeadMount reports whether a mount has the directory of data, or one within it, from another device.
func isDeadMount(m, data storage.Bind) bool {
	return m.Device != data.Device && strings.HasPrefix(m.Root+"/", data.Root+"/")
}
