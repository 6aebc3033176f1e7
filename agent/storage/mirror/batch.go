package mirror

import (
	"bufio"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/durable"
)

// An undo log is a directory:
//
//	1, 2, …      batches of records, each ended by kindPass. One describes the mirror before some changes
//	removed/…    the files and directories that the batches have removed or replaced
//
// A batch is on the disk before the first of its changes is made. So it can be replayed whether none, some or all of
// them were made, and it can be replayed again.
const (
	removedDir   = "removed"
	pendingBatch = "pending"

	maxBatchBytes   = 8 << 20
	maxBatchChanges = 16 << 10
)

// beforeChange lets tests cut the power.
var beforeChange = func() error { return nil }

// batch collects changes of a mirror, and the records that undo them.
type batch struct {
	root   *os.Root
	undo   string
	number int

	log     *os.File // nil = the batch has no record yet
	writer  *bufio.Writer
	changes []func() error
	bytes   int
	touched map[string]bool // paths whose attributes are saved
}

func openBatch(dir, undo string) (*batch, error) {
	b := &batch{undo: undo, touched: map[string]bool{}}
	var err error
	if undo != "" {
		if err := os.MkdirAll(filepath.Join(undo, removedDir), 0o700); err != nil {
			return nil, err
		}
		if b.number, err = Batches(undo); err != nil {
			return nil, err
		}
	}
	b.number++
	b.root, err = os.OpenRoot(dir)
	return b, err
}

// Batches returns the number of the last batch in an undo log; 0 = nothing was changed.
func Batches(undo string) (last int, err error) {
	entries, err := os.ReadDir(undo)
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil {
			last = max(last, n)
		}
	}
	return last, err
}

func (b *batch) close() {
	if b.log != nil {
		b.log.Close()
		_ = os.Remove(b.log.Name()) // Else the next batch overwrites it.
	}
	b.root.Close()
}

func (b *batch) full() bool { return b.bytes >= maxBatchBytes || len(b.changes) >= maxBatchChanges }

func (b *batch) queue(size int, change func() error) {
	b.changes = append(b.changes, change)
	b.bytes += size
}

func (b *batch) save(r record) error {
	if b.undo == "" {
		return nil
	}
	if b.log == nil {
		log, err := os.OpenFile(filepath.Join(b.undo, pendingBatch), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		b.log = log
		b.writer = bufio.NewWriterSize(log, chunkSize)
	}
	return r.writeTo(b.writer)
}

func (b *batch) saveAttrs(path string) error {
	if b.touched[path] {
		return nil
	}
	b.touched[path] = true
	attrs, err := attrsAt(b.root, path)
	if errors.Is(err, fs.ErrNotExist) { // This batch creates it.
		return nil
	}
	if err != nil {
		return err
	}
	return b.save(record{kind: kindAttrs, path: path, data: attrs.encode()})
}

// remove moves an entry into the undo log, which writes none of its data.
func (b *batch) remove(path string) error {
	if err := b.saveAttrs(filepath.Dir(path)); err != nil {
		return err
	}
	if b.undo == "" {
		b.queue(0, func() error { return b.root.RemoveAll(path) })
		return nil
	}
	name := strconv.FormatUint(rand.Uint64(), 36) // It stays unique when logs are merged.
	b.queue(0, func() error {
		return inParent(b.root, "move", path, func(parent int, base string) error {
			return unix.Renameat(parent, base, unix.AT_FDCWD, filepath.Join(b.undo, removedDir, name))
		})
	})
	return b.save(record{kind: kindSaved, path: path, data: []byte(name)})
}

// replace creates an entry, after the one that exists is removed.
func (b *batch) replace(path string, exists bool, create func() error) error {
	if err := b.saveAttrs(filepath.Dir(path)); err != nil {
		return err
	}
	var err error
	if exists {
		err = b.remove(path)
	} else {
		err = b.save(record{kind: kindAbsent, path: path})
	}
	b.queue(0, create)
	return err
}

// inParent makes a system call that os.Root lacks.
func inParent(root *os.Root, op, path string, call func(parent int, base string) error) error {
	parent, err := openEntry(root, filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	return pathError(op, filepath.Join(root.Name(), path), call(int(parent.Fd()), filepath.Base(path)))
}

// commit stores the records, and then makes the changes.
func (b *batch) commit() error {
	if b.log != nil {
		if err := b.publish(); err != nil {
			return err
		}
	}
	for _, change := range b.changes {
		if err := beforeChange(); err != nil {
			return err
		}
		if err := change(); err != nil {
			return err
		}
	}
	b.changes, b.bytes = nil, 0
	clear(b.touched)
	return nil
}

func (b *batch) publish() error {
	if err := b.save(record{kind: kindPass}); err != nil {
		return err
	}
	if err := b.writer.Flush(); err != nil {
		return err
	}
	// The records describe the result of the earlier batches, so that has to be on the disk, too.
	if err := Flush(b.undo); err != nil {
		return err
	}
	if err := b.log.Sync(); err != nil {
		return err
	}
	if err := os.Rename(b.log.Name(), filepath.Join(b.undo, strconv.Itoa(b.number))); err != nil {
		return err
	}
	b.log.Close()
	b.log = nil
	b.number++
	return durable.Sync(b.undo)
}
