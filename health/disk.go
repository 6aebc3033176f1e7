package health

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/shirou/gopsutil/v3/disk"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/health/storage"
)

// mount is a file system that is measured.
type mount struct {
	path          string // as requested
	point         string // where it is mounted; "" = unknown
	kind          string // ext4
	device        string // mmcblk0p2; "" = none, or unknown
	drive         string
	meantReadOnly Truth  // read-only on purpose
	holdsState    bool   // it holds files that this host must be able to write
	stateDir      string // the first directory with such files; "" = none
	optionsPath   string // the path of ext4's list of options; "" = none
}

// findMounts adds the file systems of /, DataDir and ExtraDirs to the inventory, each once.
func (m *Monitor) findMounts() {
	dirs := m.locateDirs()
	mounts := dirs[:1]
	for i, dir := range dirs[1:] {
		isDataDir := i == 0 && m.cfg.DataDir != ""
		existing := slices.IndexFunc(mounts, func(other mount) bool { return other.point == dir.point })
		switch {
		case dir.point != "" && existing >= 0:
			mounts[existing].holdsState = true
			mounts[existing].stateDir = cmp.Or(mounts[existing].stateDir, dir.stateDir)
		case isDataDir:
			mounts = append(mounts, dir)
		case dir.point != "":
			dir.path = dir.point // the directory may not exist yet
			mounts = append(mounts, dir)
		}
	}
	for i := range mounts {
		m.inspectMount(&mounts[i])
	}
	m.inventory.mounts = mounts
}

// locateDirs returns the mount of /, then of DataDir if it is set, then of each of ExtraDirs. The field device still
// has the form of mountinfo, "179:2 /dev/root".
func (m *Monitor) locateDirs() []mount {
	stateMount := func(dir string) mount {
		dir = path.Clean(m.system.resolve(dir))
		return mount{path: dir, holdsState: true, stateDir: dir}
	}
	mounts := []mount{{path: "/"}}
	if m.cfg.DataDir != "" {
		mounts = append(mounts, stateMount(m.cfg.DataDir))
	}
	for _, dir := range m.cfg.ExtraDirs {
		mounts = append(mounts, stateMount(dir))
	}
	mountinfo, err := m.files.read(storage.OwnTable)
	if err != nil {
		return mounts
	}
	table := storage.ParseTable(bytes.NewReader(mountinfo))
	for i := range mounts {
		found := table.Find(mounts[i].path)
		mounts[i].point = found.Point
		mounts[i].kind = found.Kind
		mounts[i].device = found.Where // with the source: a file system that spans devices has its own numbers
	}
	return mounts
}

// inspectMount completes a mount from locateDirs. If it holds this host's state, its drive is marked as holding it too.
func (m *Monitor) inspectMount(fs *mount) {
	fs.device = m.deviceOf(fs.device)
	fs.drive = m.driveOf(fs.device)
	fs.meantReadOnly = meantReadOnly(m.static.fstab, fs.point, fs.kind)
	if fs.kind == "ext4" && fs.device != "" {
		fs.optionsPath = "/proc/fs/ext4/" + fs.device + "/options"
	}
	for i := range m.inventory.drives {
		if fs.holdsState && fs.drive != "" && m.inventory.drives[i].name == fs.drive {
			m.inventory.drives[i].holdsState = true
		}
	}
}

// deviceOf returns the name of a block device, given its numbers and source as in "179:2 /dev/root". "" means unknown.
func (m *Monitor) deviceOf(numbersAndSource string) string {
	numbers, source, _ := strings.Cut(numbersAndSource, " ")
	if uevent, err := m.files.read("/sys/dev/block/" + numbers + "/uevent"); err == nil && numbers != "" {
		for line, remaining := cutLine(uevent); line != nil; line, remaining = cutLine(remaining) {
			if name, ok := bytes.CutPrefix(line, []byte("DEVNAME=")); ok {
				return path.Base(printable(string(name), 32))
			}
		}
	}
	if name, ok := strings.CutPrefix(source, "/dev/"); ok && m.files.exists("/sys/class/block/"+path.Base(name)) {
		return path.Base(name)
	}
	return ""
}

var errMeasure = errors.New("the file system cannot be measured")

// collectDisks reports the space and inodes of each file system in the inventory, and whether it is read-only.
func (m *Monitor) collectDisks(ctx context.Context, r *Report) error {
	r.Disks = make([]Disk, 0, len(m.inventory.mounts))
	var errs error
	for _, fs := range m.inventory.mounts {
		measured := Disk{
			Path:   fs.path,
			Device: fs.device,
			Drive:  fs.drive,
			Meant:  fs.meantReadOnly,
			State:  fs.holdsState,
		}
		usage, err := m.system.usage(ctx, fs.path)
		switch {
		case err != nil:
			errs = errors.Join(errs, fmt.Errorf("measure the file system of %s: %w", fs.path, err))
		case usage.Total == 0 || usage.Free > usage.Total:
			errs = errors.Join(errs, fmt.Errorf("measure the file system of %s: %w", fs.path, errMeasure))
		default:
			measured.Total = Of(float64(usage.Total))
			measured.Free = Of(float64(usage.Free))
			if usage.InodesTotal > 0 && usage.InodesFree <= usage.InodesTotal {
				measured.Inodes = Of(float64(usage.InodesTotal))
				measured.InodesFree = Of(float64(usage.InodesFree))
			}
		}
		measured.ReadOnly = m.system.readOnly(fs.path)
		if measured.ReadOnly == No && fs.optionsPath != "" && m.ext4StoppedWriting(fs.optionsPath) {
			measured.ReadOnly = Yes
		}
		r.Disks = append(r.Disks, measured)
	}
	return errs
}

// ext4StoppedWriting reports whether ext4 has stopped writing after errors, which statfs no longer shows. Since Linux
// 6.15 its list of options does; for older kernels see detectRefusedWrites.
func (m *Monitor) ext4StoppedWriting(optionsPath string) bool {
	options, err := m.files.read(optionsPath)
	if err != nil {
		return false
	}
	for option, remaining := cutLine(options); option != nil; option, remaining = cutLine(remaining) {
		if string(option) == "emergency_ro" || string(option) == "shutdown" {
			return true
		}
	}
	return false
}

// system holds the system calls that the monitor makes besides reading files. Tests replace it.
type system struct {
	usage          func(ctx context.Context, path string) (*disk.UsageStat, error)
	readOnly       func(path string) Truth
	tryWrite       func(dir string) error
	resolve        func(path string) string // symbolic links
	unsynchronized func() Truth             // whether the kernel's clock has no time source
	pageSize       float64                  // bytes; 16 KiB on a Pi 5
}

// realSystem returns the real system calls, with all paths taken relative to root.
func realSystem(root string) system {
	inRoot := func(p string) string { return path.Join("/", root, p) }
	return system{
		// gopsutil takes space and inodes from one statfs call.
		usage: func(ctx context.Context, p string) (*disk.UsageStat, error) {
			return disk.UsageWithContext(ctx, inRoot(p))
		},
		readOnly: func(p string) Truth {
			var st unix.Statfs_t
			if err := unix.Statfs(inRoot(p), &st); err != nil {
				return Maybe
			}
			return TruthOf(st.Flags&unix.ST_RDONLY != 0)
		},
		tryWrite:       func(p string) error { return storage.TryWrite(inRoot(p)) },
		resolve:        func(p string) string { return storage.Resolve(root, p) },
		unsynchronized: kernelClockUnsynchronized,
		pageSize:       float64(os.Getpagesize()),
	}
}
