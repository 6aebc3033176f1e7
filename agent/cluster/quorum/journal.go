package quorum

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// journal is raft's log on disk: one file to which records are appended. It is also kept in memory
// as a whole, because it is only a few hundred small entries.
//
// Format: the magic, then records of
//
//	length u32 | crc32c(payload) u32 | payload
//	payload: index u64, term u64, type u8, appended at i64 (ns), data length u32, data, extensions
//
// all little-endian. An append is one write and one fsync, and is acknowledged after the fsync. So
// only the end of the file can be torn, and only if nothing in it was acknowledged. The ballot
// file, which is written after the journal, tells whether it was (see ballot.go): a log that ends
// before the index in the ballot has lost entries. Zeros may follow the last record, see room.go.
type journal struct {
	path          string
	ballot        *ballot
	snapshotIndex func() uint64 // returns the last entry that the newest snapshot covers

	mu      sync.Mutex
	file    *os.File
	size    atomic.Int64 // valid bytes of the file
	entries []*raft.Log  // with consecutive indexes
	closed  bool
	broken  error // set when a failed write left the file in an unknown state, until repair
}

const (
	journalMagic      = "relevo raft log 1\n"
	recordHeaderSize  = 8
	payloadHeaderSize = 8 + 8 + 1 + 8 + 4
	maxRecord         = 1 << 20  // bytes of one payload: a command has at most 64 KiB, a list of servers less
	maxJournal        = 64 << 20 // bytes of the file when it is read: far more than compaction leaves
	journalFile       = "log"
	journalSpare      = "log.new"
	fileMode          = 0o600
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrDamaged is wrapped by every error which means that the stored state cannot be trusted.
var ErrDamaged = errors.New("damaged")

// openJournal reads the whole log in dir. A missing file counts as an empty log only if the ballot
// says that the log is empty.
func openJournal(dir string, b *ballot) (*journal, error) {
	j := &journal{path: filepath.Join(dir, journalFile), ballot: b, snapshotIndex: func() uint64 { return 0 }}
	info, err := os.Stat(j.path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		if last, _ := b.logBounds(); last > 0 {
			return nil, fmt.Errorf("%s is missing, it should reach to entry %d: %w", j.path, last, ErrDamaged)
		}
		if err := j.rewrite(nil); err != nil {
			return nil, err
		}
		return j, nil
	case err != nil:
		return nil, err
	case info.Size() > maxJournal:
		return nil, fmt.Errorf("%s has %d bytes, at most %d are expected: %w", j.path, info.Size(), maxJournal, ErrDamaged)
	}
	j.file, err = os.OpenFile(j.path, os.O_RDWR, fileMode)
	if err != nil {
		return nil, err
	}
	if err := j.load(info.Size()); err != nil {
		return nil, errors.Join(err, j.file.Close())
	}
	return j, nil
}

// load reads the entries into memory, and overwrites a torn end of the file with zeros. It fails if the log ends before
// the index that the ballot records.
func (j *journal) load(size int64) error {
	entries, validSize, torn, err := readJournal(bufio.NewReader(j.file))
	if err != nil {
		return fmt.Errorf("%s: %w: %w", j.path, err, ErrDamaged)
	}
	j.entries = entries
	j.size.Store(validSize)
	if last, _ := j.ballot.logBounds(); j.lastIndex() < last {
		if torn == nil {
			torn = errors.New("the file ends there")
		}
		return fmt.Errorf("%s can be read up to entry %d, but this node told others that it has entry %d: %w: %w", j.path, j.lastIndex(), last, torn, ErrDamaged)
	}
	tail := make([]byte, size-validSize)
	if _, err := j.file.ReadAt(tail, validSize); err == nil && len(bytes.Trim(tail, "\x00")) == 0 {
		return nil
	}
	// The tail was never acknowledged: its write was interrupted. Truncating the file would free the reserved blocks,
	// so that is only the fallback.
	clear(tail)
	if _, err := j.file.WriteAt(tail, validSize); err != nil {
		if err := j.file.Truncate(validSize); err != nil {
			return err
		}
	}
	return j.file.Sync()
}

// readJournal reads records up to the end of the file or to the first invalid record. offset is the position after the
// last valid record. torn describes what is wrong with the next record, and is nil at a clean end. err is damage that
// an interrupted write cannot explain.
func readJournal(r io.Reader) (entries []*raft.Log, offset int64, torn, err error) {
	magic := make([]byte, len(journalMagic))
	if _, err := io.ReadFull(r, magic); err != nil || string(magic) != journalMagic {
		return nil, 0, nil, errors.New("it does not begin like a log of relevo")
	}
	offset = int64(len(journalMagic))
	for {
		var header [recordHeaderSize]byte
		if n, err := io.ReadFull(r, header[:]); err != nil {
			if n == 0 && errors.Is(err, io.EOF) {
				return entries, offset, nil, nil
			}
			return entries, offset, fmt.Errorf("the record at byte %d is cut short", offset), nil
		}
		length := binary.LittleEndian.Uint32(header[:])
		if length < payloadHeaderSize || length > maxRecord {
			return entries, offset, fmt.Errorf("the record at byte %d claims %d bytes", offset, length), nil
		}
		payload := make([]byte, length)
		if _, err := io.ReadFull(r, payload); err != nil {
			return entries, offset, fmt.Errorf("the record at byte %d is cut short", offset), nil
		}
		if crc32.Checksum(payload, castagnoli) != binary.LittleEndian.Uint32(header[4:]) {
			return entries, offset, fmt.Errorf("the record at byte %d has a wrong checksum", offset), nil
		}
		entry, err := decodeRecord(payload)
		if err != nil {
			return nil, 0, nil, fmt.Errorf("the record at byte %d: %w", offset, err)
		}
		if n := len(entries); n > 0 && entry.Index != entries[n-1].Index+1 {
			return nil, 0, nil, fmt.Errorf("the record at byte %d is entry %d, it follows entry %d", offset, entry.Index, entries[n-1].Index)
		}
		entries = append(entries, entry)
		offset += recordHeaderSize + int64(length)
	}
}

// decodeRecord parses the payload of a record. The comment of [journal] has the layout.
func decodeRecord(payload []byte) (*raft.Log, error) {
	le := binary.LittleEndian
	dataLen := uint64(le.Uint32(payload[25:]))
	if dataLen > uint64(len(payload)-payloadHeaderSize) {
		return nil, fmt.Errorf("%d bytes of data in a record of %d", dataLen, len(payload))
	}
	entry := &raft.Log{Index: le.Uint64(payload), Term: le.Uint64(payload[8:]), Type: raft.LogType(payload[16])}
	if ns := int64(le.Uint64(payload[17:])); ns != 0 {
		entry.AppendedAt = time.Unix(0, ns)
	}
	if entry.Index == 0 {
		return nil, errors.New("entry 0")
	}
	entry.Data = payload[payloadHeaderSize : payloadHeaderSize+dataLen : payloadHeaderSize+dataLen]
	if ext := payload[payloadHeaderSize+dataLen:]; len(ext) > 0 {
		entry.Extensions = ext
	}
	return entry, nil
}

// appendRecord appends the record of an entry to buf.
func appendRecord(buf []byte, entry *raft.Log) ([]byte, error) {
	length := payloadHeaderSize + len(entry.Data) + len(entry.Extensions)
	if length > maxRecord {
		return nil, fmt.Errorf("entry %d has %d bytes, at most %d are allowed", entry.Index, length, maxRecord)
	}
	le := binary.LittleEndian
	start := len(buf)
	buf = le.AppendUint32(buf, uint32(length))
	buf = le.AppendUint32(buf, 0) // checksum, below
	buf = le.AppendUint64(buf, entry.Index)
	buf = le.AppendUint64(buf, entry.Term)
	buf = append(buf, byte(entry.Type))
	var ns int64
	if !entry.AppendedAt.IsZero() {
		ns = entry.AppendedAt.UnixNano()
	}
	buf = le.AppendUint64(buf, uint64(ns))
	buf = le.AppendUint32(buf, uint32(len(entry.Data)))
	buf = append(buf, entry.Data...)
	buf = append(buf, entry.Extensions...)
	le.PutUint32(buf[start+4:], crc32.Checksum(buf[start+recordHeaderSize:], castagnoli))
	return buf, nil
}

// lastIndex returns the index of the newest entry, 0 if there is none.
func (j *journal) lastIndex() uint64 {
	if len(j.entries) == 0 {
		return 0
	}
	return j.entries[len(j.entries)-1].Index
}

// FirstIndex returns the index of the oldest entry, 0 if there is none.
func (j *journal) FirstIndex() (uint64, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.entries) == 0 {
		return 0, nil
	}
	return j.entries[0].Index, nil
}

// LastIndex returns the index of the newest entry, 0 if there is none.
func (j *journal) LastIndex() (uint64, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.lastIndex(), nil
}

// GetLog copies entry index into l, or returns raft.ErrLogNotFound.
func (j *journal) GetLog(index uint64, l *raft.Log) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.entries) == 0 || index < j.entries[0].Index || index > j.lastIndex() {
		return raft.ErrLogNotFound
	}
	*l = *j.entries[index-j.entries[0].Index]
	return nil
}

// IsMonotonic tells raft that the entries have no gaps.
func (j *journal) IsMonotonic() bool { return true }

// StoreLog appends one entry; see [journal.StoreLogs].
func (j *journal) StoreLog(l *raft.Log) error { return j.StoreLogs([]*raft.Log{l}) }

// repair rewrites the whole file if a failed write has left it in an unknown state. That loses nothing, because all
// acknowledged entries are in memory.
func (j *journal) repair() error {
	if j.broken == nil || j.closed {
		return j.broken
	}
	if err := j.rewrite(j.entries); err != nil {
		return errors.Join(j.broken, err)
	}
	j.broken = nil
	return nil
}

// StoreLogs appends entries, and returns when they are on the disk.
func (j *journal) StoreLogs(logs []*raft.Log) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.repair(); err != nil {
		return err
	}
	var buf []byte
	var err error
	last := j.lastIndex()
	clones := make([]*raft.Log, 0, len(logs))
	for _, entry := range logs {
		if last > 0 && entry.Index != last+1 {
			return fmt.Errorf("%s: entry %d cannot follow entry %d", j.path, entry.Index, last)
		}
		last = entry.Index
		if buf, err = appendRecord(buf, entry); err != nil {
			return err
		}
		clone := *entry
		clones = append(clones, &clone)
	}
	if _, err := j.file.WriteAt(buf, j.size.Load()); err != nil {
		err = fmt.Errorf("appending to %s: %w", j.path, err)
		// A full disk may have room again later: cut off what was written.
		if cutErr := errors.Join(j.file.Truncate(j.size.Load()), j.file.Sync()); cutErr != nil {
			j.broken = errors.Join(err, cutErr)
		}
		return err
	}
	if err := j.file.Sync(); err != nil {
		// After a failed fsync the content of the disk is unknown, and a second fsync may report
		// success all the same.
		j.broken = fmt.Errorf("appending to %s: %w", j.path, err)
		return j.broken
	}
	j.size.Add(int64(len(buf)))
	j.entries = append(j.entries, clones...)
	j.ballot.noteAppended(last)
	return nil
}

// DeleteRange removes the entries min to max, both included. The range must be the beginning of the log, which a
// snapshot covers, or its end, which another leader has overruled. The new bounds go to the ballot file first, so that
// a power cut in between does not look like lost entries.
func (j *journal) DeleteRange(min, max uint64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.repair(); err != nil {
		return err
	}
	if len(j.entries) == 0 || min > max || max < j.entries[0].Index || min > j.lastIndex() {
		return nil
	}
	first := j.entries[0].Index
	last := j.lastIndex()
	var keep []*raft.Log
	switch {
	case min <= first && max >= last:
		// Record that a snapshot covers the entries up to its own index, and not up to last: after a snapshot from the
		// leader raft drops all entries, including those that the snapshot does not cover.
		if err := j.ballot.noteRemoval(0, j.snapshotIndex()); err != nil {
			return err
		}
	case min <= first:
		keep = j.entries[max-first+1:]
		if err := j.ballot.noteRemoval(last, max); err != nil {
			return err
		}
	case max >= last:
		keep = j.entries[:min-first]
		if err := j.ballot.noteRemoval(min-1, 0); err != nil {
			return err
		}
	default:
		return fmt.Errorf("%s: entries %d to %d are neither at the beginning nor at the end", j.path, min, max)
	}
	return j.rewrite(keep)
}

// rewrite replaces the file with one that has the given entries.
func (j *journal) rewrite(entries []*raft.Log) error {
	buf := []byte(journalMagic)
	var err error
	for _, entry := range entries {
		if buf, err = appendRecord(buf, entry); err != nil {
			return err
		}
	}
	spare := filepath.Join(filepath.Dir(j.path), journalSpare)
	size := int64(len(buf))
	if old, err := os.Stat(spare); err == nil && old.Size() > size && old.Size() <= maxJournal {
		buf = append(buf, make([]byte, old.Size()-size)...) // a file that shrinks loses its reserved blocks
	}
	if err := replaceFile(spare, j.path, buf); err != nil {
		return err
	}
	file, err := os.OpenFile(j.path, os.O_RDWR, fileMode)
	if err != nil {
		// The old handle would write to a file without a name.
		j.broken = err
		return err
	}
	if j.file != nil {
		_ = j.file.Close() // every append was synced, so nothing is lost
	}
	j.file = file
	j.size.Store(size)
	j.entries = append([]*raft.Log(nil), entries...)
	return nil
}

// Close closes the file.
func (j *journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.broken = os.ErrClosed
	j.closed = true
	return j.file.Close()
}
