package steps

import (
	"fmt"
	"os"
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
