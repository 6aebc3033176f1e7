// Package storage finds the file system that a directory lies on, and whether its files survive a reboot.
// It reads /proc/self/mountinfo. Only [TryWrite] writes anything.
package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Mount is a mounted file system, as a line of mountinfo has it: "36 35 179:2 / /mnt rw,noatime master:1
// - ext4 /dev/root rw".
type Mount struct {
	Point        string // where it is mounted; "" = unknown
	Root         string // the directory of the file system that is mounted there
	Kind         string // ext4
	Where        string // 179:2 /dev/root
	Source       string // /dev/root
	mountOptions []byte // of this mount alone; points into the mountinfo text
	superOptions []byte // of the file system itself; points into the mountinfo text
}

// ReadOnlyHere reports whether this mount refuses writes although its file system takes them. A service
// with mounts of its own has one like that if it started before somebody made the file system writable.
func (m Mount) ReadOnlyHere() bool {
	return hasReadOnlyOption(m.mountOptions) && !hasReadOnlyOption(m.superOptions)
}

func hasReadOnlyOption(options []byte) bool {
	first, _, _ := bytes.Cut(options, []byte(","))
	return string(first) == "ro"
}

// mountinfoLine holds the fields of one line of mountinfo. They point into its text.
type mountinfoLine struct{ id, parent, device, root, point, mountOptions, kind, source, superOptions []byte }

func parseMountinfoLine(line []byte) (e mountinfoLine, ok bool) {
	head, tail, ok := bytes.Cut(line, []byte(" - "))
	if !ok {
		return e, false
	}
	e.id, head, _ = bytes.Cut(head, []byte(" "))
	e.parent, head, _ = bytes.Cut(head, []byte(" "))
	e.device, head, _ = bytes.Cut(head, []byte(" "))
	e.root, head, _ = bytes.Cut(head, []byte(" "))
	e.point, head, _ = bytes.Cut(head, []byte(" "))
	e.mountOptions, _, _ = bytes.Cut(head, []byte(" "))
	e.kind, tail, _ = bytes.Cut(tail, []byte(" "))
	e.source, e.superOptions, _ = bytes.Cut(tail, []byte(" "))
	if bytes.IndexByte(e.point, '\\') >= 0 {
		e.point = []byte(Unescape(string(e.point)))
	}
	return e, len(e.point) > 0
}

// maxMountDepth limits the mounts on the way to one directory. A text that the kernel did not write could have a cycle.
const maxMountDepth = 64

// Find returns the file system on which the path target lies, or the zero Mount. It goes from mount to mount as
// the kernel does, since a mount that came later may hide one below it.
func Find(mountinfo []byte, target string) Mount {
	var current mountinfoLine
	for range maxMountDepth {
		next := nextMount(mountinfo, current, target)
		if next.id == nil {
			break
		}
		current = next
	}
	where := string(current.device) + " " + string(current.source)
	return Mount{
		Point:        string(current.point),
		Root:         Unescape(string(current.root)),
		Kind:         string(current.kind),
		Where:        where,
		Source:       where[len(current.device)+1:],
		mountOptions: current.mountOptions,
		superOptions: current.superOptions,
	}
}

// nextMount returns the child of the mount current that the path target enters first, or the zero value if there is
// none. If current is the zero value, it returns the first mount of /.
func nextMount(mountinfo []byte, current mountinfoLine, target string) (next mountinfoLine) {
	for rest := mountinfo; len(rest) > 0; {
		var line []byte
		line, rest, _ = bytes.Cut(rest, []byte("\n"))
		mount, ok := parseMountinfoLine(line)
		if !ok || !isBelow(target, mount.point) || bytes.Equal(mount.id, current.id) {
			continue
		}
		if current.id == nil {
			if isRoot := len(mount.point) == 1; isRoot && next.id == nil {
				next = mount
			}
		} else if bytes.Equal(mount.parent, current.id) && (next.id == nil || len(mount.point) <= len(next.point)) {
			next = mount
		}
	}
	return next
}

// isBelow reports whether the path target is dir or lies below it.
func isBelow(target string, dir []byte) bool {
	if string(dir) == "/" {
		return true
	}
	n := len(dir)
	hasPrefix := len(target) >= n && target[:n] == string(dir)
	return hasPrefix && (len(target) == n || target[n] == '/')
}

// Unescape replaces the octal escapes of blanks in mount points.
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
func Memory(mountinfo []byte, p string, dirExists func(dir string) bool) string {
	mount := Find(mountinfo, p)
	switch {
	case mount.Kind == "tmpfs" || mount.Kind == "ramfs" || mount.Kind == "rootfs":
		return "a " + mount.Kind
	case strings.HasPrefix(mount.Source, "/dev/zram") || strings.HasPrefix(mount.Source, "/dev/ram"):
		return mount.Source
	case mount.Kind != "overlay":
		return ""
	}
	for option := range strings.SplitSeq(string(mount.superOptions), ",") {
		upper, ok := strings.CutPrefix(option, "upperdir=")
		if !ok {
			continue
		}
		upper = path.Clean(Unescape(upper))
		if slices.Contains(hiddenTmpfsUpperDirs, upper) {
			return "an overlay with its changes in a tmpfs"
		}
		// An upper directory cannot lie on an overlay. If it seems to, the path names another directory here.
		if on := Find(mountinfo, upper); !path.IsAbs(upper) || on.Kind == "overlay" || !dirExists(upper) {
			return ""
		}
		if kind := Memory(mountinfo, upper, dirExists); kind != "" {
			return "an overlay with its changes in " + kind
		}
	}
	return ""
}

// maxMountinfo is enough for thousands of mounts. Those that matter were made before the containers.
const maxMountinfo = 1 << 20

func readMountinfo(root string) ([]byte, error) {
	f, err := os.Open(filepath.Join(root, "proc/self/mountinfo"))
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxMountinfo))
	return b, errors.Join(err, f.Close())
}

// Bind describes which directory of a file system is mounted where.
type Bind struct {
	Root, Point string
	Device      string // 179:2
}

// Binds returns the mounts that a process sees; none if it has ended.
func Binds(pid int) (binds []Bind) {
	mountinfo, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/mountinfo")
	for line := range bytes.Lines(mountinfo) {
		if e, ok := parseMountinfoLine(line); ok {
			binds = append(binds, Bind{Root: Unescape(string(e.root)), Point: string(e.point), Device: string(e.device)})
		}
	}
	return binds
}

// Under returns the file system on which a directory of this machine lies, as this process sees it, or the
// zero Mount. The directory need not exist yet.
func Under(dir string) Mount {
	b, err := readMountinfo("/")
	if err != nil {
		return Mount{}
	}
	return Find(b, Resolve("/", dir))
}

// InMemory is [Memory] for a directory of this machine, which need not exist yet. root is "/" except in tests.
func InMemory(root, dir string) (string, error) {
	b, err := readMountinfo(root)
	if err != nil {
		return "", err
	}
	return Memory(b, Resolve(root, dir), func(p string) bool {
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
