package mirror

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Attrs holds the metadata of a file or directory.
type Attrs struct {
	Mode, UID, GID uint32
	ModTime        time.Time
	Xattrs         map[string]string
}

// ReadAttrs returns the metadata of an open file or directory.
func ReadAttrs(f *os.File) (Attrs, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return Attrs{}, pathError("stat", f.Name(), err)
	}
	xattrs, err := readXattrs(int(f.Fd()))
	return Attrs{
		Mode:    st.Mode &^ unix.S_IFMT,
		UID:     st.Uid,
		GID:     st.Gid,
		ModTime: modTime(int(f.Fd()), "", &st),
		Xattrs:  xattrs,
	}, pathError("read the extended attributes of", f.Name(), err)
}

// maxXattr is the kernel's limit for a value, and for the list of names.
const maxXattr = 64 << 10

// readXattrs returns the extended attributes of an open file, except for those that belong to the host.
func readXattrs(fd int) (map[string]string, error) {
	n, err := unix.Flistxattr(fd, nil) // This asks only for the size, so most files need no buffer.
	if errors.Is(err, unix.ENOTSUP) || (err == nil && n == 0) {
		return nil, nil
	}
	buf := make([]byte, maxXattr)
	if n, err = unix.Flistxattr(fd, buf); err != nil {
		return nil, err
	}
	xattrs := map[string]string{}
	for name := range strings.SplitSeq(string(buf[:n]), "\x00") {
		// These describe the host or its file system, and not the data.
		if name == "" ||
			name == "security.selinux" ||
			strings.HasPrefix(name, "btrfs.") ||
			strings.HasPrefix(name, "trusted.") {
			continue
		}
		n, err := unix.Fgetxattr(fd, name, buf)
		if errors.Is(err, unix.ENODATA) { // It was removed after the listing.
			continue
		}
		if err != nil {
			return nil, err
		}
		xattrs[name] = string(buf[:n])
	}
	return xattrs, nil
}

// openEntry opens a file or directory for its content or metadata, without a write of its access time.
func openEntry(root *os.Root, path string) (*os.File, error) {
	return OpenIn(root, path, os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOATIME, 0)
}

// attrsAt returns the metadata of a file or directory below a root.
func attrsAt(root *os.Root, path string) (Attrs, error) {
	f, err := openEntry(root, path)
	if err != nil {
		return Attrs{}, err
	}
	defer f.Close()
	return ReadAttrs(f)
}

// Apply gives a file or directory this metadata.
func (a Attrs) Apply(root *os.Root, path string) error {
	f, err := openEntry(root, path)
	if err != nil {
		return err
	}
	defer f.Close()
	// The owner comes first, since a change of it clears setuid and capabilities.
	if err := f.Chown(int(a.UID), int(a.GID)); err != nil {
		return err
	}
	if err := a.applyXattrs(int(f.Fd())); err != nil {
		return pathError("set the extended attributes of", f.Name(), err)
	}
	if err := unix.Fchmod(int(f.Fd()), a.Mode); err != nil {
		return pathError("chmod", f.Name(), err)
	}
	return a.applyTime(root, path)
}

// applyTime sets the modification time of a path. Unlike os.Chtimes it follows no link, and takes years after 2262.
func (a Attrs) applyTime(root *os.Root, path string) error {
	return inParent(root, "set the time of", path, func(parent int, base string) error {
		return setModTime(parent, base, a.ModTime)
	})
}

// Symlink creates a symbolic link with this owner and time.
func (a Attrs) Symlink(root *os.Root, target, path string) error {
	if err := root.Symlink(target, path); err != nil {
		return err
	}
	if err := root.Lchown(path, int(a.UID), int(a.GID)); err != nil {
		return err
	}
	return a.applyTime(root, path)
}

// applyXattrs gives an open file exactly these extended attributes, and removes its others.
func (a Attrs) applyXattrs(fd int) error {
	present, err := readXattrs(fd)
	if err != nil {
		return err
	}
	for name := range present {
		if _, wanted := a.Xattrs[name]; wanted {
			continue
		}
		if err := unix.Fremovexattr(fd, name); err != nil {
			return err
		}
	}
	for name, value := range a.Xattrs {
		// A file system without extended attributes still gets the data. See [SupportsXattrs].
		if err := unix.Fsetxattr(fd, name, []byte(value), 0); err != nil && !errors.Is(err, unix.ENOTSUP) {
			return err
		}
	}
	return nil
}

// SupportsXattrs reports whether the file system of a directory can store extended attributes.
func SupportsXattrs(dir string) bool {
	// Any name will do: a file system with support answers that the attribute is missing.
	_, err := unix.Getxattr(dir, "user.relevo", nil)
	return !errors.Is(err, unix.ENOTSUP)
}

// attrsSize is the length of encoded attributes without the extended ones.
const attrsSize = 24

// encode serialises the attributes for [decodeAttrs]. Equal attributes give equal bytes.
func (a Attrs) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(a.ModTime.Unix()))
	for _, n := range []uint32{uint32(a.ModTime.Nanosecond()), a.Mode, a.UID, a.GID} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	for _, name := range slices.Sorted(maps.Keys(a.Xattrs)) {
		b = append(b, name+"\x00"...)
		b = binary.BigEndian.AppendUint32(b, uint32(len(a.Xattrs[name])))
		b = append(b, a.Xattrs[name]...)
	}
	return b
}

// decodeAttrs parses the result of [Attrs.encode]: seconds, nanoseconds, mode, UID and GID, and then for each extended
// attribute its name, a NUL, the length of its value, and the value.
func decodeAttrs(b []byte) (Attrs, error) {
	if len(b) < attrsSize {
		return Attrs{}, fmt.Errorf("%w: short attributes", ErrDamaged)
	}
	uint32At := binary.BigEndian.Uint32
	modTime := time.Unix(int64(binary.BigEndian.Uint64(b)), int64(uint32At(b[8:])))
	a := Attrs{
		Mode:    uint32At(b[12:]),
		UID:     uint32At(b[16:]),
		GID:     uint32At(b[20:]),
		ModTime: modTime,
		Xattrs:  map[string]string{},
	}
	for b = b[attrsSize:]; len(b) > 0; {
		name, rest, _ := bytes.Cut(b, []byte{0})
		if len(rest) < 4 || uint32At(rest) > uint32(len(rest)-4) {
			return Attrs{}, fmt.Errorf("%w: short extended attribute", ErrDamaged)
		}
		end := 4 + uint32At(rest)
		a.Xattrs[string(name)] = string(rest[4:end])
		b = rest[end:]
	}
	return a, nil
}
