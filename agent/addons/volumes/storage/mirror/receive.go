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
	"time"

	"golang.org/x/sys/unix"
)

// Target describes the receiving end of a transfer.
type Target struct {
	Dir string
	// Undo is the directory of the undo log, on the same file system; "" = the present state is not kept. A log that
	// exists is continued.
	Undo string
	// Stamps has a hash of the source's metadata for each entry that Dir already has. It comes from the last transfer
	// into Dir, if nothing has changed Dir since. Without it all content is compared.
	Stamps []byte
	// TrustTimesBefore takes large files with equal sizes and attributes as equal, if their inodes last changed before it.
	TrustTimesBefore time.Time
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

// Receive applies the records from [Send] to the target directory. When it returns without an error, the mirror is on
// the disk.
func Receive(ctx context.Context, conn io.ReadWriter, t Target) (Received, error) {
	b, err := openBatch(t.Dir, t.Undo)
	if err != nil {
		return Received{}, err
	}
	defer b.close()
	r := &receiver{
		target:  t,
		batch:   b,
		ctx:     ctx,
		conn:    conn,
		claimed: map[uint64]bool{},
	}
	defer r.closeFile()
	// Stamps are hashes of metadata. They tell the sender which entries the mirror has, so that it can skip those.
	if err := r.respond(record{kind: kindStamps, number: flagSet, data: t.Stamps}); err != nil {
		return Received{}, err
	}
	in := bufio.NewReaderSize(conn, chunkSize)
	for ctx.Err() == nil {
		rec, err := readRecord(in)
		if err != nil {
			return Received{}, connectionError(err)
		}
		if rec.kind == kindStamps { // The sender's last record, with the stamps for the next transfer.
			return Received{Stamps: rec.data, Consistent: rec.number == flagSet}, r.finish()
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

// respond sends a record to the sender.
func (r *receiver) respond(rec record) error { return connectionError(rec.writeTo(r.conn)) }

// finish commits the last changes, flushes them to the disk, and confirms that to the sender.
func (r *receiver) finish() error {
	if err := r.batch.commit(); err != nil {
		return err
	}
	if err := SyncFileSystem(r.target.Dir); err != nil {
		return err
	}
	return r.respond(record{kind: kindPass})
}

// handle validates one record from the sender, and passes it to the handler of its kind.
func (r *receiver) handle(rec record) error {
	if rec.kind == kindPass {
		// The sender has finished one walk through the source. The next names the same paths again, and has to be
		// compared with the result of this one.
		clear(r.claimed) // The hard-linked inodes that this walk has used.
		return r.batch.commit()
	}
	replacesTopDir := rec.path == "." && rec.kind != kindDir && rec.kind != kindAttrs
	badSizeOrOffset := rec.number < 0 || rec.number > maxFileSize
	if rec.path == "" || replacesTopDir || badSizeOrOffset {
		return fmt.Errorf("%w: invalid path or size", ErrDamaged)
	}
	if rec.kind == kindData { // It belongs to the file that beginFile has opened, so no lookup is needed.
		return r.handleData(rec)
	}
	if rec.kind == kindMove {
		return r.handleMove(Move{From: string(rec.data), To: rec.path}, rec.number)
	}
	present, err := r.batch.root.Lstat(rec.path) // nil if the mirror lacks the path
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	switch rec.kind {
	case kindDir:
		return r.handleDir(rec, present)
	case kindAsk:
		return r.sendSums(rec, present)
	case kindFile:
		return r.beginFile(rec, present)
	case kindAttrs:
		return r.handleAttrs(rec, present)
	case kindSymlink:
		return r.handleSymlink(rec, present)
	case kindLink:
		return r.handleHardLink(rec, present)
	}
	return fmt.Errorf("%w: unknown kind %q", ErrDamaged, rec.kind)
}

// create queues the creation of a file or directory. If that replaces an existing entry it commits at once, so that
// later records are not compared with the old one.
func (r *receiver) create(path string, existing fs.FileInfo, create func() error) error {
	if err := r.batch.replace(path, existing != nil, create); err != nil {
		return err
	}
	if existing == nil {
		return nil
	}
	return r.batch.commit()
}

// handleDir creates a directory, or removes from the existing one the entries that the record does not list. rec.data
// has the source's sorted entry names, separated by NUL. existing is nil if the path does not exist.
func (r *receiver) handleDir(rec record, existing fs.FileInfo) error {
	if existing == nil || !existing.IsDir() {
		return r.create(rec.path, existing, func() error { return r.batch.root.Mkdir(rec.path, 0o700) })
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

// handleSymlink creates a symbolic link, unless one with the same target, owner and time exists.
func (r *receiver) handleSymlink(rec record, existing fs.FileInfo) error {
	// rec.data has attributes of a fixed size, and then the link's target.
	attrs, err := decodeAttrs(rec.data[:min(len(rec.data), attrsSize)])
	if err != nil {
		return err
	}
	target := string(rec.data[attrsSize:])
	if now, err := r.batch.root.Readlink(rec.path); err == nil && existing != nil && now == target {
		st := existing.Sys().(*syscall.Stat_t)
		if st.Uid == attrs.UID && st.Gid == attrs.GID && existing.ModTime().Equal(attrs.ModTime) {
			return nil
		}
	}
	return r.batch.replace(rec.path, existing != nil, func() error { return attrs.Symlink(r.batch.root, target, rec.path) })
}

// handleHardLink makes the record's path a hard link to the path in its data, unless it is one already.
func (r *receiver) handleHardLink(rec record, existing fs.FileInfo) error {
	first := string(rec.data)
	if info, err := r.batch.root.Lstat(first); err == nil && existing != nil && os.SameFile(info, existing) {
		return nil
	}
	return r.batch.replace(rec.path, existing != nil, func() error { return r.batch.root.Link(first, rec.path) })
}

// sendSums answers the sender with a checksum of each block of the mirror's file, or with none if that is missing.
// rec.number is the size of the sender's file, and rec.data its encoded attributes.
func (r *receiver) sendSums(rec record, existing fs.FileInfo) error {
	if existing == nil || !existing.Mode().IsRegular() {
		return r.respond(record{kind: kindSums})
	}
	f, err := openEntry(r.batch.root, rec.path)
	if err != nil {
		return err
	}
	defer f.Close()
	// With TrustTimesBefore the caller accepts equal size and attributes as proof, which saves reading the file.
	changed := time.Unix(existing.Sys().(*syscall.Stat_t).Ctim.Unix())
	if changed.Before(r.target.TrustTimesBefore) && existing.Size() == rec.number {
		if attrs, err := ReadAttrs(f); err == nil && bytes.Equal(attrs.encode(), rec.data) {
			return r.respond(record{kind: kindSums, number: flagSet}) // The files count as equal.
		}
	}
	var sums []uint64
	var blocks blockHasher
	block := blockSize(rec.number)
	err = eachChunk(r.ctx, f, 0, min(existing.Size(), rec.number), block, func(_ int64, chunk []byte, hole bool) error {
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

// closeFile closes and forgets the file whose data was arriving.
func (r *receiver) closeFile() {
	if r.file.old != nil {
		r.file.old.Close()
	}
	r.file = openFile{}
}

// beginFile makes rec.path the file (r.file) to which the following data records apply. It queues the creation of the
// file or, if the mirror has one (existing), its resizing to the source's size. The old size, and any data that a
// truncation cuts off, go into the undo log.
func (r *receiver) beginFile(rec record, existing fs.FileInfo) error {
	r.closeFile()
	path := rec.path
	size := rec.number
	if existing == nil || !existing.Mode().IsRegular() {
		r.file = openFile{path: path, size: size, changed: true}
		return r.create(path, existing, func() error { return resize(r.batch.root, path, size, os.O_CREATE|os.O_EXCL) })
	}
	old, err := openEntry(r.batch.root, path)
	if err != nil {
		return err
	}
	advise(old, Span{}, unix.FADV_RANDOM)
	st := existing.Sys().(*syscall.Stat_t)
	r.file = openFile{
		path:    path,
		size:    size,
		old:     old,
		oldSize: st.Size,
		shared:  st.Nlink > 1,
	}
	// In each walk, the sender sends only one name of an inode as a file, and the other names as links. r.claimed has
	// the mirror's hard-linked inodes for which a file has arrived. A second file for such an inode must get its own
	// inode.
	mustSplitLink := r.file.shared && r.claimed[st.Ino] // The source has two files where the mirror has two names of one.
	if r.file.shared {
		r.claimed[st.Ino] = true
	}
	if size == st.Size && !mustSplitLink {
		return nil
	}
	// changeFile also splits the link: it gives a file with several names (shared) a copy of its own.
	if err := r.changeFile(); err != nil {
		return err
	}
	if err := r.batch.logUndo(record{kind: kindFile, path: path, number: st.Size}); err != nil {
		return err
	}
	r.batch.queue(holdsNoData, func() error { return resize(r.batch.root, path, size, mustExist) })
	// Save the tail from the new size to the old, which is empty if the file grows. An undo extends the file with zeros,
	// so those need no record.
	return eachChunk(r.ctx, old, size, st.Size, pageSize, func(offset int64, chunk []byte, hole bool) error {
		if hole || isZero(chunk) {
			return nil
		}
		return r.batch.logUndo(record{kind: kindData, path: path, number: offset, data: chunk})
	})
}

// changeFile must precede any change to the file being received, and acts only once for each file. It saves the file's
// attributes in the undo log. If the file has other hard links, it replaces the file by a private copy instead: a write
// in place would also change those other names, which may belong to older generations.
func (r *receiver) changeFile() error {
	f := &r.file
	if f.changed {
		return nil
	}
	f.changed = true
	if !f.shared { // It has no other hard link.
		return r.batch.logAttrs(f.path)
	}
	const exists = true
	if err := r.batch.replace(f.path, exists, func() error {
		return copyFile(r.ctx, r.batch.root, f.path, f.old, f.oldSize)
	}); err != nil {
		return err
	}
	// Copy now, while f.old is still open.
	return r.batch.commit()
}

// handleData queues writes for the pages of a record that differ from the open file, and logs their old content.
// rec.number is the offset of rec.data in the file.
func (r *receiver) handleData(rec record) error {
	f := &r.file
	if rec.path != f.path || rec.number+int64(len(rec.data)) > f.size {
		return fmt.Errorf("%w: data outside of its file", ErrDamaged)
	}
	old := make([]byte, len(rec.data))
	if f.old != nil { // A new file has no old content, and is compared with zeros.
		if err := readPadded(f.old, old, rec.number); err != nil {
			return err
		}
	}
	differs := func(from, to int) bool { return !bytes.Equal(old[from:to], rec.data[from:to]) }
	return eachRun(len(old), pageSize, differs, func(from, to int) error {
		if err := r.changeFile(); err != nil {
			return err
		}
		path := rec.path
		offset := rec.number + int64(from)
		data := bytes.Clone(rec.data[from:to])
		r.batch.queue(len(data), func() error { return writeAt(r.batch.root, path, data, offset) })
		// Past the old end there is nothing to save. A file with other hard links (shared) is in the undo log as a
		// whole, since changeFile has replaced it by a copy.
		if offset >= f.oldSize || f.shared {
			return nil
		}
		return r.batch.logOverwrite(path, offset, old[from:min(int64(to), f.oldSize-rec.number)], data)
	})
}

// handleAttrs queues setting the attributes in rec on a file or directory, logs the old attributes for undo, and
// closes the file being received. It skips an entry that has the attributes already, unless a queued change will
// disturb them.
func (r *receiver) handleAttrs(rec record, existing fs.FileInfo) error {
	defer r.closeFile()
	attrs, err := decodeAttrs(rec.data)
	if err != nil {
		return err
	}
	isFile := rec.path == r.file.path
	// Changes are queued until the batch commits, so the disk does not show them yet. A queued write to the file, or a
	// queued change to a directory's entries (touched), will alter the modification time. The attributes then have to
	// be set afterwards, even if they match now.
	hasChanges := (isFile && r.file.changed) || r.batch.touched[rec.path]
	if existing != nil && !hasChanges {
		now, err := attrsAt(r.batch.root, rec.path)
		if err != nil {
			return err
		}
		if bytes.Equal(now.encode(), rec.data) {
			return nil
		}
	}
	if isFile {
		err = r.changeFile() // It logs the attributes, or separates the file from its other hard links.
	} else {
		err = r.batch.logAttrs(rec.path)
	}
	r.batch.queue(len(rec.data), func() error { return attrs.Apply(r.batch.root, rec.path) })
	return err
}
