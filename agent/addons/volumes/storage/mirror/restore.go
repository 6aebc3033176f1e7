package mirror

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/durable"
)

// Restore rebuilds an earlier state of the directory mirror in the directory to, whose content it replaces. It copies
// mirror, and applies the undo logs in undos, newest first. It changes neither mirror nor the logs, and the result
// shares no file with them.
func Restore(ctx context.Context, to, mirror string, undos ...string) error {
	// links is a scratch directory, through which the copier recreates hard links.
	c := copier{ctx: ctx, links: to + ".links"}
	defer os.RemoveAll(c.links)
	for _, dir := range []string{to, c.links} {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
	}
	var err error
	if c.root, err = os.OpenRoot(to); err != nil {
		return err
	}
	defer c.root.Close()
	if err := c.copyTree(mirror+"/", "."); err != nil {
		return err
	}
	for _, undo := range undos {
		last, err := Batches(undo)
		if err != nil {
			return err
		}
		for n := last; n > 0; n-- {
			if err := replay(ctx, c.root, undo, n, c.copyTree); err != nil {
				return err
			}
		}
	}
	return SyncFileSystem(to)
}

// RollBack reverts the directory mirror in place, by applying and deleting the batches of the undo log in the
// directory undo, newest first. It can be repeated after a power cut.
func RollBack(ctx context.Context, mirror, undo string) error {
	root, err := os.OpenRoot(mirror)
	if err != nil {
		return err
	}
	defer root.Close()
	moveBack := func(from, path string) error {
		return inParent(root, "move back", path, func(parent int, base string) error {
			return unix.Renameat(unix.AT_FDCWD, from, parent, base)
		})
	}
	last, err := Batches(undo)
	if err != nil {
		return err
	}
	for n := last; n > 0; n-- {
		if err := replay(ctx, root, undo, n, moveBack); err != nil {
			return err
		}
		// A batch may go only when its effect is on the disk, and must be gone before an older one is replayed.
		if err := SyncFileSystem(mirror); err != nil {
			return err
		}
		if err := os.Remove(filepath.Join(undo, strconv.Itoa(n))); err != nil {
			return err
		}
		if err := durable.Sync(undo); err != nil {
			return err
		}
	}
	return nil
}

// replay applies one batch of an undo log. bringBack puts a removed entry at its path.
func replay(ctx context.Context, root *os.Root, undo string, number int, bringBack func(from, path string) error) error {
	var attrs []record // They come last, since the other records change times.
	err := eachRecord(filepath.Join(undo, strconv.Itoa(number)), func(rec record) error {
		if rec.kind == kindAttrs {
			attrs = append(attrs, rec)
			return nil
		}
		return undoRecord(ctx, root, undo, rec, bringBack)
	})
	if err != nil {
		return err
	}
	for _, rec := range attrs {
		if err := undoRecord(ctx, root, undo, rec, bringBack); err != nil {
			return err
		}
	}
	return nil
}

// undoRecord applies one record of an undo log; bringBack puts a removed entry at its path again. A path that somebody
// has deleted from the mirror is skipped, so that all others are still restored.
func undoRecord(ctx context.Context, root *os.Root, undo string, rec record, bringBack func(from, path string) error) error {
	err := errors.Join(ctx.Err(), powerCutHook())
	if err != nil {
		return err
	}
	switch rec.kind {
	case kindAbsent: // The path did not exist before.
		err = root.RemoveAll(rec.path)
	case kindMove: // If the entry was never moved, or is back already, the path does not exist.
		err = root.Rename(rec.path, string(rec.data))
	case kindFile:
		err = resize(root, rec.path, rec.number, mustExist) // number is the former size.
	case kindData:
		err = writeAt(root, rec.path, rec.data, rec.number) // number is the offset.
	case kindAttrs:
		var attrs Attrs
		if attrs, err = decodeAttrs(rec.data); err == nil {
			err = attrs.Apply(root, rec.path)
		}
	case kindSaved: // The entry was moved into the log's directory, under the name in data.
		from := filepath.Join(undo, removedDir, filepath.Base(string(rec.data)))
		if _, err = os.Lstat(from); err != nil { // The entry was never moved, or is back already.
			break
		}
		if err = root.RemoveAll(rec.path); err == nil {
			err = bringBack(from, rec.path)
		}
	default:
		err = fmt.Errorf("%w in %s: unknown kind %q", ErrDamaged, undo, rec.kind)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// copier copies trees into a root. It preserves hard links, also between trees.
type copier struct {
	ctx   context.Context
	root  *os.Root
	links string // has a further name of each copy of a file with several, by the inode of the original
}

// copyTree copies a file or directory, with all below it and all attributes, to a path in the root.
func (c copier) copyTree(from, to string) error {
	return Walk(c.ctx, from, func(e *Entry) error {
		return c.copyEntry(e, filepath.Join(to, e.Path))
	}, func(e *Entry) error {
		attrs, err := e.Attrs()
		if err != nil {
			return err
		}
		return attrs.Apply(c.root, filepath.Join(to, e.Path))
	})
}

// copyEntry copies one directory, symbolic link or file to a path in the root. A file with several hard links is
// copied once and registered by inode in c.links, from where its other names are linked.
func (c copier) copyEntry(e *Entry, path string) error {
	if e.IsDir() {
		return c.root.MkdirAll(path, 0o700)
	}
	if e.IsSymlink() {
		target, err := e.Target()
		if err != nil {
			return err
		}
		return e.symlinkAttrs().Symlink(c.root, target, path)
	}
	shared := filepath.Join(c.links, strconv.FormatUint(e.Stat.Ino, 10))
	if e.Stat.Nlink > 1 {
		err := inParent(c.root, "link", path, func(parent int, base string) error {
			return unix.Linkat(unix.AT_FDCWD, shared, parent, base, 0)
		})
		if err == nil {
			return nil
		}
		if notCopiedYet := errors.Is(err, fs.ErrNotExist); !notCopiedYet {
			return err
		}
	}
	f, err := e.Open()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := copyFile(c.ctx, c.root, path, f, e.Stat.Size); err != nil {
		return err
	}
	if e.Stat.Nlink == 1 { // No other name will need this copy.
		return nil
	}
	return inParent(c.root, "link", path, func(parent int, base string) error {
		return unix.Linkat(parent, base, unix.AT_FDCWD, shared, 0)
	})
}

// copyFile creates a file with the content and attributes of another. On btrfs and XFS that writes no data.
func copyFile(ctx context.Context, root *os.Root, path string, from *os.File, size int64) error {
	attrs, err := ReadAttrs(from)
	if err != nil {
		return err
	}
	to, err := OpenIn(root, path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer to.Close()
	if unix.IoctlFileClone(int(to.Fd()), int(from.Fd())) != nil { // The file system cannot share blocks, so copy them.
		err := eachChunk(ctx, from, 0, size, pageSize, func(offset int64, chunk []byte, hole bool) error {
			if hole {
				return nil
			}
			return writeData(to, offset, chunk)
		})
		if err != nil {
			return err
		}
		if err := to.Truncate(size); err != nil { // Zeros at the end were not written.
			return err
		}
	}
	return attrs.Apply(root, path)
}
