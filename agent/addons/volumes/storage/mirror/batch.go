package mirror

import (
	"bytes"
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
//	1, 2, …      batches of records; see [logWriter]. One describes the mirror before some changes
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

// powerCutHook lets tests cut the power.
var powerCutHook = func() error { return nil }

// batch collects changes of a mirror, and the records that undo them.
type batch struct {
	root    *os.Root
	undoDir string
	number  int

	log     *os.File // nil = the batch has no record yet
	writer  *logWriter
	changes []func() error
	bytes   int
	touched map[string]bool // paths whose attributes are saved
}

// openBatch begins a batch of changes to dir, which continues the undo log in the directory undo. With "" no log is
// kept.
func openBatch(dir, undo string) (*batch, error) {
	b := &batch{undoDir: undo, touched: map[string]bool{}}
	var err error
	if undo != "" {
		if err := os.MkdirAll(filepath.Join(undo, removedDir), 0o700); err != nil {
			return nil, err
		}
		if b.number, err = Batches(undo); err != nil {
			return nil, err
		}
	}
	b.number++ // This batch follows the last one in the log.
	b.root, err = os.OpenRoot(dir)
	return b, err
}

// Batches returns the number of the last batch in an undo log, or 0 if nothing was changed.
func Batches(undo string) (last int, err error) {
	entries, err := os.ReadDir(undo)
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil {
			last = max(last, n)
		}
	}
	return last, err
}

// close releases the batch's files, and discards undo records that were not committed.
func (b *batch) close() {
	if b.log != nil {
		b.log.Close()
		_ = os.Remove(b.log.Name()) // Else the next batch overwrites it.
	}
	b.root.Close()
}

// full reports whether the batch holds so much that it should be committed.
func (b *batch) full() bool { return b.bytes >= maxBatchBytes || len(b.changes) >= maxBatchChanges }

// holdsNoData is the size of a queued change that keeps no file content in memory.
const holdsNoData = 0

// queue adds a change that commit will make. size is the memory that it holds until then.
func (b *batch) queue(size int, change func() error) {
	b.changes = append(b.changes, change)
	b.bytes += size
}

// logUndo appends a record to the batch's pending undo file, which it creates on first use. Without an undo log it
// does nothing.
func (b *batch) logUndo(r record) error {
	if b.undoDir == "" {
		return nil
	}
	if b.log == nil {
		log, err := os.OpenFile(filepath.Join(b.undoDir, pendingBatch), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		b.log = log
		b.writer = newLogWriter(log)
	}
	return r.writeTo(b.writer)
}

// logOverwrite saves the sectors of old that a write of data changes. A database changes little of each page, and a
// torn write leaves the other sectors as they are.
func (b *batch) logOverwrite(path string, offset int64, old, data []byte) error {
	differs := func(from, to int) bool { return !bytes.Equal(old[from:to], data[from:to]) }
	return eachRun(len(old), sectorSize, differs, func(from, to int) error {
		return b.logUndo(record{kind: kindData, path: path, number: offset + int64(from), data: old[from:to]})
	})
}

// logAttrs writes the current attributes of a path to the undo log, once in each batch.
func (b *batch) logAttrs(path string) error {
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
	return b.logUndo(record{kind: kindAttrs, path: path, data: attrs.encode()})
}

// remove queues the removal of an entry. With an undo log the entry is renamed into that, so none of its data is
// written.
func (b *batch) remove(path string) error {
	if err := b.logAttrs(filepath.Dir(path)); err != nil {
		return err
	}
	if b.undoDir == "" {
		b.queue(holdsNoData, func() error { return b.root.RemoveAll(path) })
		return nil
	}
	// A kindSaved record maps the path to its random name in removedDir.
	name := strconv.FormatUint(rand.Uint64(), 36) // It stays unique when logs are merged.
	b.queue(holdsNoData, func() error {
		return inParent(b.root, "move", path, func(parent int, base string) error {
			return unix.Renameat(parent, base, unix.AT_FDCWD, filepath.Join(b.undoDir, removedDir, name))
		})
	})
	return b.logUndo(record{kind: kindSaved, path: path, data: []byte(name)})
}

// replace queues create, after the removal of the entry at path if one exists, and logs how to undo both.
func (b *batch) replace(path string, exists bool, create func() error) error {
	if err := b.logAttrs(filepath.Dir(path)); err != nil {
		return err
	}
	var err error
	if exists {
		err = b.remove(path)
	} else {
		err = b.logUndo(record{kind: kindAbsent, path: path})
	}
	b.queue(holdsNoData, create)
	return err
}

// inParent opens the directory of a path below root, and passes its descriptor and the base name to call. That allows
// the *at system calls which os.Root lacks. op names the action in the error.
func inParent(root *os.Root, op, path string, call func(parent int, base string) error) error {
	parent, err := openEntry(root, filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	return pathError(op, filepath.Join(root.Name(), path), call(int(parent.Fd()), filepath.Base(path)))
}

// commit makes the undo records durable, and only then carries out the queued changes. The batch is empty afterwards.
func (b *batch) commit() error {
	if b.log != nil { // The batch has undo records.
		if err := b.sealLog(); err != nil {
			return err
		}
	}
	for _, change := range b.changes {
		if err := powerCutHook(); err != nil {
			return err
		}
		if err := change(); err != nil {
			return err
		}
	}
	b.changes = nil
	b.bytes = 0
	clear(b.touched)
	return nil
}

// sealLog ends the pending undo file, syncs it, and renames it to the batch's number.
func (b *batch) sealLog() error {
	if err := b.writer.end(); err != nil {
		return err
	}
	// Undoing this batch leads back to the mirror as the earlier batches left it, so their changes must be durable
	// first. The mirror is on the same file system as undoDir.
	if err := SyncFileSystem(b.undoDir); err != nil {
		return err
	}
	if err := b.log.Sync(); err != nil {
		return err
	}
	path := filepath.Join(b.undoDir, strconv.Itoa(b.number))
	if err := os.Rename(b.log.Name(), path); err != nil {
		return err
	}
	b.log.Close()
	b.log = nil
	b.number++
	return durable.SyncRenamed(path)
}
