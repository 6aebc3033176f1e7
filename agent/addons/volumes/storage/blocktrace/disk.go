package blocktrace

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// disk tells where a file system lies.
type disk struct {
	device uint64 // as stat has it
	// name changes when the disk is plugged in again, since another machine may have written to it.
	name  string
	whole uint32 // the kernel's number of the whole disk, which the events name
	start int64  // of the partition, in bytes
}

// diskOf returns the disk of a directory, or why its writes do not tell which blocks of a file have changed.
func diskOf(dir string) (disk, error) {
	var fs unix.Statfs_t
	var st, node unix.Stat_t
	if err := errors.Join(unix.Statfs(dir, &fs), unix.Stat(dir, &st)); err != nil {
		return disk{}, fmt.Errorf("stat %s: %w", dir, err)
	}
	if fs.Type != unix.EXT4_SUPER_MAGIC {
		return disk{}, errors.New("its file system is not ext4")
	}
	sys, err := filepath.EvalSymlinks(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err == nil {
		err = unix.Stat(sys, &node)
	}
	if err != nil {
		return disk{}, fmt.Errorf("its disk is unknown: %w", err)
	}
	name := filepath.Base(sys)
	options := strings.Fields(readText("/proc/fs/ext4/" + name + "/options"))
	if !slices.Contains(options, "data=ordered") {
		return disk{}, errors.New("its ext4 is not mounted with data=ordered")
	}
	d := disk{device: st.Dev}
	if start, err := strconv.ParseInt(readText(sys+"/start"), 10, 64); err == nil {
		d.start = start * sectorSize
		sys = filepath.Dir(sys)
	}
	if _, err := os.Stat(sys + "/mq"); err != nil { // It has no queue of requests.
		return disk{}, fmt.Errorf("%s is not a plain disk or partition", name)
	}
	var major, minor uint32
	if _, err := fmt.Sscanf(readText(sys+"/dev"), "%d:%d", &major, &minor); err != nil {
		return disk{}, fmt.Errorf("read %s/dev: %w", sys, err)
	}
	d.whole = major<<20 | minor
	d.name = fmt.Sprint(name, ".", node.Ino, ".", readText(sys+"/diskseq"))
	return d, nil
}

// writeProbe writes one block to the file system of a directory, in a file without a name, and returns its place.
func writeProbe(dir string) (physical int64, err error) {
	f, err := os.OpenFile(dir, os.O_WRONLY|unix.O_TMPFILE, 0o600)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	const size = 4 << 10
	if _, err := f.Write(make([]byte, size)); err != nil {
		return 0, err
	}
	extents, err := readExtents(f, size)
	if err != nil {
		return 0, err
	}
	if len(extents) == 0 {
		return 0, errNoPlace
	}
	return extents[0].physical, nil
}
