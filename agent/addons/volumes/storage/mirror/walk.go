package mirror

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"
)

// Entry is a directory, a regular file or a symbolic link that [Walk] has found.
type Entry struct {
	Path string // relative to the top, which is "."
	Stat unix.Stat_t

	parent int // descriptor of its directory
	name   string
	names  []string // of a directory's entries
}

// IsDir reports whether the entry is a directory.
func (e *Entry) IsDir() bool { return e.Stat.Mode&unix.S_IFMT == unix.S_IFDIR }

// IsFile reports whether the entry is a regular file.
func (e *Entry) IsFile() bool { return e.Stat.Mode&unix.S_IFMT == unix.S_IFREG }

// IsSymlink reports whether the entry is a symbolic link.
func (e *Entry) IsSymlink() bool { return e.Stat.Mode&unix.S_IFMT == unix.S_IFLNK }

// Inode identifies a file that may have several names.
type Inode struct{ device, number uint64 }

// Inode returns the entry's device and inode number.
func (e *Entry) Inode() Inode { return Inode{device: e.Stat.Dev, number: e.Stat.Ino} }

// errVanished means that an entry was deleted or replaced after it was found.
var errVanished = errors.New("the entry has vanished")

// wrapError returns errVanished if an error means that the entry was deleted or replaced during the walk. Otherwise it
// adds the operation and the path.
func (e *Entry) wrapError(op string, err error) error {
	// ELOOP and ENXIO mean that a symbolic link or a socket has taken its place. The top, ".", must not vanish.
	if slices.Contains([]error{unix.ENOENT, unix.ELOOP, unix.ENXIO}, err) && e.Path != "." {
		return errVanished
	}
	return pathError(op, e.Path, err)
}

// Open opens a file or directory. It follows no link, whatever the application has put in its place meanwhile.
func (e *Entry) Open() (*os.File, error) {
	fd, err := unix.Openat(e.parent, e.name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, e.wrapError("open", err)
	}
	var st unix.Stat_t
	// Another file type than the walk has found means that the entry was replaced.
	if err := unix.Fstat(fd, &st); err != nil || st.Mode&unix.S_IFMT != e.Stat.Mode&unix.S_IFMT {
		unix.Close(fd)
		return nil, errVanished
	}
	return os.NewFile(uintptr(fd), e.Path), nil
}

// Attrs returns the metadata of a file or directory.
func (e *Entry) Attrs() (Attrs, error) {
	f, err := e.Open()
	if err != nil {
		return Attrs{}, err
	}
	defer f.Close()
	return ReadAttrs(f)
}

// symlinkAttrs returns the attributes that a symbolic link has: its owner and time.
func (e *Entry) symlinkAttrs() Attrs {
	return Attrs{UID: e.Stat.Uid, GID: e.Stat.Gid, ModTime: e.ModTime()}
}

// Target returns the target of a symbolic link.
func (e *Entry) Target() (string, error) {
	buf := make([]byte, maxPath)
	n, err := unix.Readlinkat(e.parent, e.name, buf)
	if errors.Is(err, unix.EINVAL) { // It is no longer a symbolic link.
		return "", errVanished
	}
	if err != nil {
		return "", e.wrapError("read the link", err)
	}
	return string(buf[:n]), nil
}

// unchanged reports whether the entry is still as it was found.
func (e *Entry) unchanged() bool {
	var st unix.Stat_t
	err := unix.Fstatat(e.parent, e.name, &st, unix.AT_SYMLINK_NOFOLLOW)
	return err == nil && st.Ino == e.Stat.Ino && st.Ctim == e.Stat.Ctim && st.Size == e.Stat.Size
}

// stamp returns a hash that changes whenever the entry does. It includes the inode's change time, which no program can
// set.
func (e *Entry) stamp() uint64 {
	return hashOf(e.Path, int64(e.Stat.Ino), e.Stat.Size, e.Stat.Mtim.Nano(), e.Stat.Ctim.Nano())
}

// hashOf returns a fast, non-cryptographic hash of a text and some numbers.
func hashOf(text string, numbers ...int64) uint64 {
	b := make([]byte, 0, 256)
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	return xxhash.Sum64(append(b, text...))
}

// Walk calls enter for top and all below it, sorted by name, and leave for each directory after its entries; leave may
// be nil. It follows no link, unless top ends with a slash, and passes over what vanishes meanwhile.
func Walk(ctx context.Context, top string, enter, leave func(*Entry) error) error {
	if err := walk(ctx, &Entry{Path: ".", parent: unix.AT_FDCWD, name: top}, enter, leave); err != nil {
		return fmt.Errorf("%s: %w", top, err)
	}
	return nil
}

// walk visits one entry for [Walk], and recursively all below it. It skips sockets, pipes and devices.
func walk(ctx context.Context, e *Entry, enter, leave func(*Entry) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if len(e.Path) > maxPath {
		return pathError("read", e.Path[:200], unix.ENAMETOOLONG)
	}
	if err := unix.Fstatat(e.parent, e.name, &e.Stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return e.wrapError("stat", err)
	}
	if e.IsFile() || e.IsSymlink() {
		return enter(e)
	}
	if !e.IsDir() {
		return nil
	}
	dir, err := e.Open()
	if err != nil {
		return err
	}
	defer dir.Close()
	if e.names, err = readNames(dir); err != nil {
		return err
	}
	if err := enter(e); err != nil {
		return err
	}
	fd := int(dir.Fd())
	for _, name := range e.names {
		err := walk(ctx, &Entry{Path: filepath.Join(e.Path, name), parent: fd, name: name}, enter, leave)
		if err != nil && !errors.Is(err, errVanished) {
			return err
		}
	}
	if leave == nil {
		return nil
	}
	return leave(e)
}

// readNames returns the sorted names of the entries that a mirror can have.
func readNames(dir *os.File) (names []string, err error) {
	for {
		entries, err := dir.ReadDir(1024)
		for _, e := range entries {
			if e.Type()&^(fs.ModeDir|fs.ModeSymlink) == 0 { // A regular file, a directory or a symbolic link.
				names = append(names, e.Name())
			}
		}
		switch {
		case err == io.EOF:
			slices.Sort(names)
			return names, nil
		case errors.Is(err, fs.ErrNotExist):
			return nil, errVanished
		case err != nil:
			return nil, err
		}
	}
}

// Summary describes a tree by its metadata.
type Summary struct {
	Size  int64 // on the disk
	Bytes int64 // in its files
	Files int64 // and symbolic links
	// Version changes with any file, also if that gets its old modification time again.
	Version uint64
	// Shape changes with the name, size, owner, mode or modification time of a file. A new hard link to it from outside,
	// or a move of the tree to another disk, leaves it alone.
	Shape uint64
}

// statBlockSize is the unit in which stat counts blocks, on every file system.
const statBlockSize = 512

// add counts an entry in the summary of a tree. Size is the disk space used, and Bytes the sum of the file lengths.
// Version and Shape are sums of hashes of metadata. Version includes inode numbers and change times, to detect changes
// within one tree. Shape covers only what a copy preserves, so it is equal for a tree and its copy. extraLink marks a
// further hard link to a file already counted, which takes no room.
func (s *Summary) add(e *Entry, extraLink bool) {
	st := &e.Stat
	pathModeOwner := hashOf(e.Path, int64(st.Mode), int64(st.Uid), int64(st.Gid))
	if e.IsDir() { // Its times change with each temporary file.
		s.Size += st.Blocks * statBlockSize
		s.Version += pathModeOwner
		s.Shape += pathModeOwner
		return
	}
	s.Files++
	s.Version += e.stamp()
	s.Shape += hashOf("", int64(pathModeOwner), st.Size, st.Mtim.Nano())
	if e.IsFile() && !extraLink {
		s.Size += st.Blocks * statBlockSize
		s.Bytes += st.Size
	}
}

// Measure summarises a tree. It reads no file.
func Measure(ctx context.Context, top string) (Summary, error) {
	return MeasureEach(ctx, top, func(*Entry) {})
}

// MeasureEach is [Measure], and also shows each entry to visit.
func MeasureEach(ctx context.Context, top string, visit func(*Entry)) (summary Summary, err error) {
	seen := map[Inode]bool{}
	err = Walk(ctx, top+"/", func(e *Entry) error {
		visit(e)
		extraLink := seen[e.Inode()]
		summary.add(e, extraLink)
		if e.IsFile() && e.Stat.Nlink > 1 {
			seen[e.Inode()] = true
		}
		return nil
	}, nil)
	return summary, err
}

// SyncFileSystem waits until all that was written to the file system of a directory is on the disk.
func SyncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return pathError("flush", dir, unix.Syncfs(int(f.Fd())))
}
