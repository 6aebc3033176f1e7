// Package storage tells where a folder lies, and whether what is written there is still there after a
// boot. It reads /proc/self/mountinfo, and writes nothing but what [TryWrite] says.
package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
)

// Mount is a mounted file system, as a line of mountinfo has it: "36 35 179:2 / /mnt rw,noatime master:1
// - ext4 /dev/root rw".
type Mount struct {
	Point   string // where it is mounted; "" = unknown
	Kind    string // ext4
	Where   string // 179:2 /dev/root
	Source  string // /dev/root
	here    []byte // options of this mount alone; a part of the text that was searched, like the next
	options []byte // of the file system itself
}

// ReadOnlyHere reports whether this mount refuses writes although its file system takes them. A service
// with mounts of its own has one like that if it started before somebody made the file system writable.
func (m Mount) ReadOnlyHere() bool { return readOnly(m.here) && !readOnly(m.options) }

func readOnly(options []byte) bool {
	first, _, _ := bytes.Cut(options, []byte(","))
	return string(first) == "ro"
}

// entry is a line that was not copied yet.
type entry struct{ id, parent, device, root, point, here, kind, source, options []byte }

func parse(line []byte) (e entry, ok bool) {
	head, tail, ok := bytes.Cut(line, []byte(" - "))
	if !ok {
		return e, false
	}
	e.id, head, _ = bytes.Cut(head, []byte(" "))
	e.parent, head, _ = bytes.Cut(head, []byte(" "))
	e.device, head, _ = bytes.Cut(head, []byte(" "))
	e.root, head, _ = bytes.Cut(head, []byte(" "))
	e.point, head, _ = bytes.Cut(head, []byte(" "))
	e.here, _, _ = bytes.Cut(head, []byte(" "))
	e.kind, tail, _ = bytes.Cut(tail, []byte(" "))
	e.source, e.options, _ = bytes.Cut(tail, []byte(" "))
	if bytes.IndexByte(e.point, '\\') >= 0 {
		e.point = []byte(Unescape(string(e.point)))
	}
	return e, len(e.point) > 0
}

// maxSteps limits the mounts on the way to one folder. A text that the kernel did not write could have
// a circle.
const maxSteps = 64

// Find returns the file system on which a path lies, or the zero Mount. It goes from mount to mount as
// the kernel does, since a mount that came later may hide one below it.
func Find(mountinfo []byte, p string) Mount {
	var at entry
	for range maxSteps {
		var next entry
		for rest := mountinfo; len(rest) > 0; {
			var line []byte
			line, rest, _ = bytes.Cut(rest, []byte("\n"))
			e, ok := parse(line)
			switch {
			case !ok || !isBelow(p, e.point) || bytes.Equal(e.id, at.id):
			case at.id == nil: // the root, which no other mount here has below it
				if len(e.point) == 1 && next.id == nil {
					next = e
				}
			case bytes.Equal(e.parent, at.id) && (next.id == nil || len(e.point) <= len(next.point)):
				next = e
			}
		}
		if next.id == nil {
			break
		}
		at = next
	}
	where := string(at.device) + " " + string(at.source)
	return Mount{Point: string(at.point), Kind: string(at.kind), Where: where, Source: where[len(at.device)+1:], here: at.here, options: at.options}
}

func isBelow(p string, dir []byte) bool {
	n := len(dir)
	return string(dir) == "/" || len(p) >= n && p[:n] == string(dir) && (len(p) == n || p[n] == '/')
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

// hiddenInMemory lists upper folders of overlays on a tmpfs that no mount shows any more: those of the
// overlay that raspi-config made up to Raspberry Pi OS 11, and of systemd.volatile=overlay.
var hiddenInMemory = []string{"/upper/data", "/run/systemd/overlay-sysroot/upper"}

// Memory returns in which kind of memory a path lies, for people; "" = it lies on a disk, or that cannot
// be seen. there reports whether a folder exists.
//
// An overlay keeps what its upper folder keeps. In a container that folder usually is one of the host and
// cannot be found. It counts as one on a disk, as container programs make it.
func Memory(mountinfo []byte, p string, there func(folder string) bool) string {
	m := Find(mountinfo, p)
	switch {
	case m.Kind == "tmpfs" || m.Kind == "ramfs" || m.Kind == "rootfs":
		return "a " + m.Kind
	case strings.HasPrefix(m.Source, "/dev/zram") || strings.HasPrefix(m.Source, "/dev/ram"):
		return m.Source
	case m.Kind != "overlay":
		return ""
	}
	for option := range strings.SplitSeq(string(m.options), ",") {
		upper, ok := strings.CutPrefix(option, "upperdir=")
		if !ok {
			continue
		}
		upper = path.Clean(Unescape(upper))
		for _, known := range hiddenInMemory {
			if upper == known {
				return "an overlay with its changes in a tmpfs"
			}
		}
		// The upper folder of an overlay cannot lie on an overlay: one that seems to is another folder.
		if on := Find(mountinfo, upper); !path.IsAbs(upper) || on.Kind == "overlay" || !there(upper) {
			return ""
		}
		if kind := Memory(mountinfo, upper, there); kind != "" {
			return "an overlay with its changes in " + kind
		}
	}
	return ""
}

// maxMountinfo is enough for thousands of mounts. Those that matter were made before the containers.
const maxMountinfo = 1 << 20

func readMounts(root string) ([]byte, error) {
	f, err := os.Open(filepath.Join(root, "proc/self/mountinfo"))
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxMountinfo))
	return b, errors.Join(err, f.Close())
}

// Bind tells which directory of a file system is mounted where.
type Bind struct {
	Root, Point string
	Device      string // 179:2
}

// Binds returns the mounts that a process sees; none if it has ended.
func Binds(pid int) (all []Bind) {
	mountinfo, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/mountinfo")
	for line := range bytes.Lines(mountinfo) {
		if e, ok := parse(line); ok {
			all = append(all, Bind{Unescape(string(e.root)), string(e.point), string(e.device)})
		}
	}
	return all
}

// Under returns the file system on which a folder of this machine lies, as this process sees it, or the
// zero Mount. The folder need not exist yet.
func Under(folder string) Mount {
	b, err := readMounts("/")
	if err != nil {
		return Mount{}
	}
	return Find(b, Resolve("/", folder))
}

// InMemory is [Memory] for a folder of this machine, which need not exist yet. root is "/" except in tests.
func InMemory(root, folder string) (string, error) {
	b, err := readMounts(root)
	if err != nil {
		return "", err
	}
	return Memory(b, Resolve(root, folder), func(p string) bool {
		st, err := os.Stat(filepath.Join(root, p))
		return err == nil && st.IsDir()
	}), nil
}

// Resolve follows symbolic links in the part of a path that exists. It does nothing if root is not /.
func Resolve(root, p string) string {
	if root != "" && root != "/" {
		return p
	}
	for there := p; there != "/" && there != "."; there = filepath.Dir(there) {
		if q, err := filepath.EvalSymlinks(there); err == nil {
			return q + p[len(there):]
		}
	}
	return p
}

// blockSize is a block of ext4 and a page of most cards.
const blockSize = 4 << 10

const probeFile = "health.probe"

// TryWrite overwrites one block of a file in folder, and waits until it is on the disk. Each try wears
// an SD card.
func TryWrite(folder string) error {
	name := filepath.Join(folder, probeFile)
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
