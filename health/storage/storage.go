// Package storage finds the file system that a directory lies on, and whether its files survive a reboot.
// It reads /proc/self/mountinfo. Only [TryWrite] writes anything.
package storage

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// Mount is a mounted file system, as a line of mountinfo has it: "36 35 179:2 / /mnt rw,noatime master:1
// - ext4 /dev/root rw".
type Mount struct {
	Point        string // where it is mounted; "" = unknown
	Root         string // the directory of the file system that is mounted there
	Kind         string // ext4
	Where        string // 179:2 /dev/root
	Source       string // /dev/root
	mountOptions string // of this mount alone
	superOptions string // of the file system itself
	propagation  string // shared:1 master:2
}

// ReadOnly reports whether this mount refuses writes.
func (m Mount) ReadOnly() bool { return hasReadOnlyOption(m.mountOptions) }

// Propagates reports whether this mount gets those that are made below it in another namespace.
func (m Mount) Propagates() bool {
	return strings.Contains(m.propagation, "master:") || strings.Contains(m.propagation, "shared:")
}

// ReadOnlyHere reports whether this mount refuses writes although its file system takes them. A service
// with mounts of its own has one like that if it started before somebody made the file system writable.
func (m Mount) ReadOnlyHere() bool {
	return hasReadOnlyOption(m.mountOptions) && !hasReadOnlyOption(m.superOptions)
}

func hasReadOnlyOption(options string) bool {
	first, _, _ := strings.Cut(options, ",")
	return first == "ro"
}

// OwnTable is the file with the mounts of this process.
const OwnTable = "/proc/self/mountinfo"

// Table lists the mounts that a process sees.
type Table []*mountinfo.Info

// ParseTable parses a mountinfo file up to its first invalid line, such as one that a size limit has cut off. The mounts
// that matter come first, since they were made before the containers.
func ParseTable(r io.Reader) Table {
	const usualMounts = 64
	table := make(Table, 0, usualMounts)
	// After an error the library returns no mounts at all, so the filter collects them.
	_, _ = mountinfo.GetMountsFromReader(r, func(m *mountinfo.Info) (skip, stop bool) {
		table = append(table, m)
		return true, false
	})
	return table
}

// ReadTable is [ParseTable] for the file at a path.
func ReadTable(name string) (Table, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ParseTable(f), nil
}

// DeviceOf returns the numbers of a mount's device, such as 179:2.
func DeviceOf(m *mountinfo.Info) string { return strconv.Itoa(m.Major) + ":" + strconv.Itoa(m.Minor) }

// maxMountDepth limits the mounts on the way to one directory. A text that the kernel did not write could have a cycle.
const maxMountDepth = 64

// Find returns the file system on which the path target lies, or the zero Mount. It goes from mount to mount as
// the kernel does, since a mount that came later may hide one below it.
func (t Table) Find(target string) Mount {
	var top *mountinfo.Info
	t.walk(target, func(m *mountinfo.Info) { top = m })
	if top == nil {
		return Mount{}
	}
	return mountOf(top)
}

// Stack returns the mounts that lie on each other at a point, the lowest first.
func (t Table) Stack(point string) (stack []Mount) {
	t.walk(point, func(m *mountinfo.Info) {
		if m.Mountpoint == point {
			stack = append(stack, mountOf(m))
		}
	})
	return stack
}

// walk visits the mounts that the path target enters, beginning with the root. It allocates nothing, since each round of
// the health checks calls it.
func (t Table) walk(target string, visit func(*mountinfo.Info)) {
	root := slices.IndexFunc(t, func(m *mountinfo.Info) bool { return m.Mountpoint == "/" })
	if root < 0 {
		return
	}
	m := t[root]
	for depth := 0; m != nil && depth <= maxMountDepth; depth++ {
		visit(m)
		m = t.nextMount(m, target)
	}
}

func mountOf(m *mountinfo.Info) Mount {
	return Mount{
		Point:        m.Mountpoint,
		Root:         m.Root,
		Kind:         m.FSType,
		Where:        DeviceOf(m) + " " + m.Source,
		Source:       m.Source,
		mountOptions: m.Options,
		superOptions: m.VFSOptions,
		propagation:  m.Optional,
	}
}

// nextMount returns the child of the mount current that the path target enters first, or nil if there is none.
func (t Table) nextMount(current *mountinfo.Info, target string) (next *mountinfo.Info) {
	for _, m := range t {
		isChild := m.Parent == current.ID && m.ID != current.ID
		if isChild && isBelow(target, m.Mountpoint) && (next == nil || len(m.Mountpoint) <= len(next.Mountpoint)) {
			next = m
		}
	}
	return next
}

// isBelow reports whether the path target is dir or lies below it.
func isBelow(target, dir string) bool {
	rest, hasPrefix := strings.CutPrefix(target, dir)
	return dir == "/" || (hasPrefix && (rest == "" || rest[0] == '/'))
}

// Unescape replaces the octal escapes of blanks in the paths of fstab and of mount options.
func Unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// hiddenTmpfsUpperDirs lists upper directories of overlays on a tmpfs that no mount shows any more: those of the
// overlay that raspi-config made up to Raspberry Pi OS 11, and of systemd.volatile=overlay.
var hiddenTmpfsUpperDirs = []string{"/upper/data", "/run/systemd/overlay-sysroot/upper"}

// Memory describes, for people, the kind of memory in which the path p lies. It returns "" if p lies on a disk, or if
// that cannot be seen.
//
// An overlay is as durable as its upper directory. In a container that directory usually belongs to the host and
// cannot be found. It then counts as lying on a disk, where container runtimes put it.
func (t Table) Memory(p string, dirExists func(dir string) bool) string {
	mount := t.Find(p)
	switch {
	case mount.Kind == "tmpfs" || mount.Kind == "ramfs" || mount.Kind == "rootfs":
		return "a " + mount.Kind
	case strings.HasPrefix(mount.Source, "/dev/zram") || strings.HasPrefix(mount.Source, "/dev/ram"):
		return mount.Source
	case mount.Kind != "overlay":
		return ""
	}
	for option := range strings.SplitSeq(mount.superOptions, ",") {
		upper, ok := strings.CutPrefix(option, "upperdir=")
		if !ok {
			continue
		}
		upper = path.Clean(Unescape(upper))
		if slices.Contains(hiddenTmpfsUpperDirs, upper) {
			return "an overlay with its changes in a tmpfs"
		}
		// An upper directory cannot lie on an overlay. If it seems to, the path names another directory here.
		if on := t.Find(upper); !path.IsAbs(upper) || on.Kind == "overlay" || !dirExists(upper) {
			return ""
		}
		if kind := t.Memory(upper, dirExists); kind != "" {
			return "an overlay with its changes in " + kind
		}
	}
	return ""
}

// Bind describes which directory of a file system is mounted where.
type Bind struct {
	Root, Point string
	Device      string // 179:2
	Kind        string // ext4
}

// Binds returns the mounts that a process sees; none if it has ended.
func Binds(pid int) (binds []Bind) {
	table, _ := ReadTable("/proc/" + strconv.Itoa(pid) + "/mountinfo")
	for _, m := range table {
		binds = append(binds, Bind{Root: m.Root, Point: m.Mountpoint, Device: DeviceOf(m), Kind: m.FSType})
	}
	return binds
}

// Under returns the file system on which a directory of this machine lies, as this process sees it, or the
// zero Mount. The directory need not exist yet.
func Under(dir string) Mount {
	table, _ := ReadTable(OwnTable) // An empty table finds nothing.
	return table.Find(Resolve("/", dir))
}

// InMemory is [Table.Memory] for a directory of this machine, which need not exist yet. root is "/" except in tests.
func InMemory(root, dir string) (string, error) {
	table, err := ReadTable(filepath.Join(root, OwnTable))
	if err != nil {
		return "", err
	}
	return table.Memory(Resolve(root, dir), func(p string) bool {
		st, err := os.Stat(filepath.Join(root, p))
		return err == nil && st.IsDir()
	}), nil
}

// Resolve follows symbolic links in the part of a path that exists. It does nothing if root is not /.
func Resolve(root, p string) string {
	if root != "" && root != "/" {
		return p
	}
	for prefix := p; prefix != "/" && prefix != "."; prefix = filepath.Dir(prefix) {
		if resolved, err := filepath.EvalSymlinks(prefix); err == nil {
			return resolved + p[len(prefix):]
		}
	}
	return p
}

// blockSize is a block of ext4 and a page of most cards.
const blockSize = 4 << 10

const probeFile = "health.probe"

// TryWrite overwrites one block of a file in dir, and waits until it is on the disk. Each try wears
// an SD card.
func TryWrite(dir string) error {
	name := filepath.Join(dir, probeFile)
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		_, err = f.WriteAt(make([]byte, blockSize), 0)
		if err == nil {
			err = f.Sync()
		}
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("try a write to %s: %w", name, err)
	}
	return nil
}
