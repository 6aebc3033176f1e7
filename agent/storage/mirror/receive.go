package mirror

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Target describes the receiving end of a transfer.
type Target struct {
	Dir string
	// Undo is the directory of the undo log, on the same file system; "" = the present state is not kept. A log that
	// exists is continued.
	Undo string
	// Stamps comes from the last transfer into Dir, if nothing has changed Dir since. Without it all content is compared.
	Stamps []byte
	// TrustTimes takes large files with equal sizes and attributes as equal.
	TrustTimes bool
}

// Received is the result of a transfer that has reached its end.
type Received struct {
	Stamps     []byte
	Consistent bool // the mirror is as the source was at one moment
}

// receiver compares each record with the mirror as it was when the batch began. That is enough, since a batch lies
// within one pass, a pass names each path once, and an entry that changes its type ends the batch.
type receiver struct {
	target Target
	batch  *batch
	ctx    context.Context
	conn   io.Writer

	claimed map[uint64]bool // inodes with several names that are a file of this pass
	file    openFile
}

// openFile is the file whose data arrives.
type openFile struct {
	path    string
	size    int64
	old     *os.File // nil = the file is new
	oldSize int64
	shared  bool // it has other names, which must not change with it
	changed bool
}

// Receive takes what [Send] sends. When it returns without an error, the mirror is on the disk.
func Receive(ctx context.Context, conn io.ReadWriter, t Target) (Received, error) {
	b, err := openBatch(t.Dir, t.Undo)
	if err != nil {
		return Received{}, err
	}
	defer b.close()
	r := &receiver{target: t, batch: b, ctx: ctx, conn: conn, claimed: map[uint64]bool{}}
	defer r.closeFile()
	if err := r.respond(record{kind: kindStamps, data: t.Stamps}); err != nil {
		return Received{}, err
	}
	in := bufio.NewReaderSize(conn, chunkSize)
	for ctx.Err() == nil {
		rec, err := readRecord(in)
		if err != nil {
			return Received{}, connectionError(err)
		}
		if rec.kind == kindStamps {
			return Received{rec.data, rec.number == 1}, r.finish()
		}
		if err := r.handle(rec); err != nil {
			return Received{}, err
		}
		if b.full() {
			if err := b.commit(); err != nil {
				return Received{}, err
			}
		}
	}
	return Received{}, ctx.Err()
}

func (r *receiver) respond(rec record) error { return connectionError(rec.writeTo(r.conn)) }

func (r *receiver) finish() error {
	if err := r.batch.commit(); err != nil {
		return err
	}
	if err := Flush(r.target.Dir); err != nil {
		return err
	}
	return r.respond(record{kind: kindPass})
}

func (r *receiver) handle(rec record) error {
	if rec.kind == kindPass {
		clear(r.claimed)
		return r.batch.commit()
	}
	if rec.path == "" || rec.path == "." && rec.kind != kindDir && rec.kind != kindAttrs || rec.number < 0 || rec.number > maxFileSize {
		return fmt.Errorf("%w: invalid path or size", ErrDamaged)
	}
	if rec.kind == kindData {
		return r.data(rec)
	}
	present, err := r.batch.root.Lstat(rec.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	switch rec.kind {
	case kindDir:
		return r.directory(rec, present)
	case kindAsk:
		return r.sendSums(rec, present)
	case kindFile:
		return r.beginFile(rec, present)
	case kindAttrs:
		return r.attrs(rec, present)
	case kindSymlink:
		return r.symlink(rec, present)
	case kindLink:
		return r.link(rec, present)
	}
	return fmt.Errorf("%w: unknown kind %q", ErrDamaged, rec.kind)
}

// create makes a new file or directory. What it replaces goes at once, so that later records are not compared with it.
func (r *receiver) create(path string, present fs.FileInfo, create func() error) error {
	if err := r.batch.replace(path, present != nil, create); err != nil || present == nil {
		return err
	}
	return r.batch.commit()
}

func (r *receiver) directory(rec record, present fs.FileInfo) error {
	if present == nil || !present.IsDir() {
		return r.create(rec.path, present, func() error { return r.batch.root.Mkdir(rec.path, 0o700) })
	}
	dir, err := openEntry(r.batch.root, rec.path)
	if err != nil {
		return err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	if err != nil {
		return err
	}
	wanted := strings.Split(string(rec.data), "\x00")
	for _, name := range names {
		if _, stays := slices.BinarySearch(wanted, name); stays {
			continue
		}
		if err := r.batch.remove(filepath.Join(rec.path, name)); err != nil {
			return err
		}
	}
	return nil
}

func (r *receiver) symlink(rec record, present fs.FileInfo) error {
	attrs, err := decodeAttrs(rec.data[:min(len(rec.data), attrsSize)])
	if err != nil {
		return err
	}
	target := string(rec.data[attrsSize:])
	if now, err := r.batch.root.Readlink(rec.path); err == nil && present != nil && now == target {
		if st := present.Sys().(*syscall.Stat_t); st.Uid == attrs.UID && st.Gid == attrs.GID && present.ModTime().Equal(attrs.ModTime) {
			return nil
		}
	}
	return r.batch.replace(rec.path, present != nil, func() error { return attrs.Symlink(r.batch.root, target, rec.path) })
}

func (r *receiver) link(rec record, present fs.FileInfo) error {
	first := string(rec.data)
	if info, err := r.batch.root.Lstat(first); err == nil && present != nil && os.SameFile(info, present) {
		return nil
	}
	return r.batch.replace(rec.path, present != nil, func() error { return r.batch.root.Link(first, rec.path) })
}

func (r *receiver) sendSums(rec record, present fs.FileInfo) error {
	if present == nil || !present.Mode().IsRegular() {
		return r.respond(record{kind: kindSums})
	}
	f, err := openEntry(r.batch.root, rec.path)
	if err != nil {
		return err
	}
	defer f.Close()
	if r.target.TrustTimes && present.Size() == rec.number {
		if attrs, err := ReadAttrs(f); err == nil && bytes.Equal(attrs.encode(), rec.data) {
			return r.respond(record{kind: kindSums, number: 1})
		}
	}
	var sums []uint64
	var blocks summer
	block := blockSize(rec.number)
	err = eachChunk(r.ctx, f, 0, min(present.Size(), rec.number), block, func(_ int64, chunk []byte, hole bool) error {
		for b := range slices.Chunk(chunk, block) {
			sums = append(sums, blocks.sum(b, hole))
		}
		return nil
	})
	if err != nil {
		return err
	}
	return r.respond(record{kind: kindSums, data: encodeSums(sums)})
}

func (r *receiver) closeFile() {
	if r.file.old != nil {
		r.file.old.Close()
	}
	r.file = openFile{}
}

func (r *receiver) beginFile(rec record, present fs.FileInfo) error {
	r.closeFile()
	path, size := rec.path, rec.number
	if present == nil || !present.Mode().IsRegular() {
		r.file = openFile{path: path, size: size, changed: true}
		return r.create(path, present, func() error { return resize(r.batch.root, path, size, os.O_CREATE|os.O_EXCL) })
	}
	old, err := openEntry(r.batch.root, path)
	if err != nil {
		return err
	}
	st := present.Sys().(*syscall.Stat_t)
	r.file = openFile{path: path, size: size, old: old, oldSize: st.Size, shared: st.Nlink > 1}
	separate := r.file.shared && r.claimed[st.Ino] // The source has two files where the mirror has two names of one.
	if r.file.shared {
		r.claimed[st.Ino] = true
	}
	if size == st.Size && !separate {
		return nil
	}
	if err := r.changeFile(); err != nil {
		return err
	}
	if err := r.batch.save(record{kind: kindFile, path: path, number: st.Size}); err != nil {
		return err
	}
	r.batch.queue(0, func() error { return resize(r.batch.root, path, size, 0) })
	return eachChunk(r.ctx, old, size, st.Size, pageSize, func(offset int64, chunk []byte, hole bool) error {
		if hole || isZero(chunk) {
			return nil
		}
		return r.batch.save(record{kindData, path, offset, chunk})
	})
}

// changeFile prepares the first change of the open file. One with other names is replaced by a copy: they may belong
// to older generations.
func (r *receiver) changeFile() error {
	f := &r.file
	if f.changed {
		return nil
	}
	f.changed = true
	if !f.shared {
		return r.batch.saveAttrs(f.path)
	}
	if err := r.batch.replace(f.path, true, func() error { return copyFile(r.ctx, r.batch.root, f.path, f.old, f.oldSize) }); err != nil {
		return err
	}
	return r.batch.commit()
}

func (r *receiver) data(rec record) error {
	f := &r.file
	if rec.path != f.path || rec.number+int64(len(rec.data)) > f.size {
		return fmt.Errorf("%w: data outside of its file", ErrDamaged)
	}
	old := make([]byte, len(rec.data))
	if f.old != nil {
		if err := readPadded(f.old, old, rec.number); err != nil {
			return err
		}
	}
	differs := func(from, to int) bool { return !bytes.Equal(old[from:to], rec.data[from:to]) }
	return eachRun(len(old), pageSize, differs, func(from, to int) error {
		if err := r.changeFile(); err != nil {
			return err
		}
		path, offset, data := rec.path, rec.number+int64(from), bytes.Clone(rec.data[from:to])
		r.batch.queue(len(data), func() error { return writeAt(r.batch.root, path, data, offset) })
		if offset >= f.oldSize || f.shared {
			return nil
		}
		return r.batch.save(record{kindData, path, offset, old[from:min(int64(to), f.oldSize-rec.number)]})
	})
}

func (r *receiver) attrs(rec record, present fs.FileInfo) error {
	defer r.closeFile()
	attrs, err := decodeAttrs(rec.data)
	if err != nil {
		return err
	}
	isFile := rec.path == r.file.path
	if present != nil && !(isFile && r.file.changed) && !r.batch.touched[rec.path] {
		now, err := attrsAt(r.batch.root, rec.path)
		if err != nil || bytes.Equal(now.encode(), rec.data) {
			return err
		}
	}
	if isFile {
		err = r.changeFile()
	} else {
		err = r.batch.saveAttrs(rec.path)
	}
	r.batch.queue(len(rec.data), func() error { return attrs.Apply(r.batch.root, rec.path) })
	return err
}
