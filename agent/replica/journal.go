package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/durable"
)

// A standby confirms rows to the master long before it commits them. Meanwhile a journal on a tmpfs keeps them, so that
// they survive a restart of the agent. It has these files:
//
//	promise  the run (see Position.Run), and the highest revision confirmed in it
//	N.rows   records: the revision that a frame follows, the frame, a checksum
//
// The promise is overwritten in place, so it stays correct when there is no room for rows. An agent that cannot restore
// the promised revision begins a new run, and the arbiter then knows that writes may be lost.
const (
	segmentBytes = 1 << 20
	// journalBytes limits the journal. It exceeds what can wait in the inbox and in the open transaction together.
	journalBytes = 32 << 20
	// journalReserve stays free for other programs: systemd refuses to reload with less than 16 MiB free in /run.
	journalReserve = 20 << 20
	// numberBytes is the size of a run or a revision in the journal's files.
	numberBytes = 8
)

var errJournalFull = errors.New("there is not enough free space")

// journal keeps the rows that a standby has confirmed but not committed. It is safe for concurrent use. Without a
// directory it keeps nothing.
type journal struct {
	dir  string
	seed uint32 // initial value of the checksums, so that another cluster's files are invalid
	log  *slog.Logger

	mu          sync.Mutex
	promiseFile *os.File
	segments    []segment
	tail        *os.File // the last segment, while records can be appended to it
	warned      bool
}

// segment describes one N.rows file.
type segment struct {
	path string
	last int64 // the revision of its last row
	size int
}

func newJournal(dir, cluster string, log *slog.Logger) *journal {
	return &journal{dir: dir, seed: crc32.ChecksumIEEE([]byte(cluster)), log: log}
}

// enabled reports whether a directory for the journal is configured. Without one, nothing is journaled.
func (j *journal) enabled() bool { return j.dir != "" }

func (j *journal) promisePath() string { return filepath.Join(j.dir, "promise") }

// appendChecksum appends the checksum of b to b.
func (j *journal) appendChecksum(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Update(j.seed, crc32.IEEETable, b))
}

// hasValidChecksum reports whether b ends with the checksum of the bytes before it.
func (j *journal) hasValidChecksum(b []byte) bool {
	n := len(b) - crc32.Size
	return binary.BigEndian.Uint32(b[n:]) == crc32.Update(j.seed, crc32.IEEETable, b[:n])
}

// lastPromise reads from the promise file what the previous agent has confirmed to the master: the run that identifies
// its confirmations (see Position.Run), and the highest revision. Both are 0 if the file is missing or invalid.
func (j *journal) lastPromise() (run uint64, revision int64) {
	const size = 2*numberBytes + crc32.Size
	if !j.enabled() {
		return 0, 0
	}
	b, err := durable.ReadBounded(j.promisePath(), size)
	if err != nil || len(b) != size || !j.hasValidChecksum(b) {
		return 0, 0
	}
	return binary.BigEndian.Uint64(b), int64(binary.BigEndian.Uint64(b[numberBytes:]))
}

// setPromise writes to the promise file the highest revision that this standby confirms to the master, and the run that
// identifies its confirmations (see Position.Run). After a restart, the next agent can then tell whether it has lost
// confirmed rows. setPromise must be called before the master gets the confirmation. If the write fails, it removes the
// file, so that the next agent does not trust an outdated promise.
func (j *journal) setPromise(run uint64, revision int64) {
	if !j.enabled() {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	var err error
	if j.promiseFile == nil {
		j.promiseFile, err = j.create(j.promisePath())
	}
	if err == nil {
		b := binary.BigEndian.AppendUint64(nil, run)
		_, err = j.promiseFile.WriteAt(j.appendChecksum(binary.BigEndian.AppendUint64(b, uint64(revision))), 0)
	}
	if err != nil {
		closeFile(&j.promiseFile)
		removeErr := os.RemoveAll(j.promisePath())
		j.warnOnce(errors.Join(err, removeErr))
	}
}

// create opens a file of the journal for writing, and creates it and the journal's directory if they are missing.
func (j *journal) create(path string) (*os.File, error) {
	if err := os.MkdirAll(j.dir, 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
}

// closeFile closes *f if it is open, and sets it to nil.
func closeFile(f **os.File) {
	if *f != nil {
		_ = (*f).Close() // on a tmpfs the write has already reported any error
		*f = nil
	}
}

// warnOnce logs a failure of the journal, but only the first one since the last reset.
func (j *journal) warnOnce(err error) {
	if !j.warned {
		j.log.Warn("cannot journal confirmed writes, so they would not survive this agent; `df -h /run` shows the free space", "dir", j.dir, "err", err)
	}
	j.warned = true
}

// add appends a frame of rows to the journal, so that they survive a restart of the agent before they are committed.
// after is the revision that precedes the rows. A failure is only logged: the standby then confirms rows that are only
// in memory, which still protects against the loss of the master.
func (j *journal) add(after int64, fr *frame) {
	if !j.enabled() || offJournal { // offJournal is true only in tests that show what is lost without the journal
		return
	}
	record := binary.BigEndian.AppendUint64(nil, uint64(after))
	record = j.appendChecksum(appendFrame(record, fr))
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.tail == nil || j.segments[len(j.segments)-1].size+len(record) > segmentBytes {
		if err := j.rotate(after, max(len(record), segmentBytes)); err != nil {
			j.warnOnce(err)
			return
		}
	}
	lastSegment := &j.segments[len(j.segments)-1]
	lastSegment.last = fr.rows[len(fr.rows)-1].ID
	lastSegment.size += len(record)
	if _, err := j.tail.Write(record); err != nil {
		// The file may now end in half a record, so the next record begins a new segment.
		closeFile(&j.tail)
		j.warnOnce(err)
	}
}

// rotate closes the last segment and creates a new one for the rows above the revision after. It returns errJournalFull
// unless the journal's limit and the tmpfs both have room for size more bytes.
func (j *journal) rotate(after int64, size int) (err error) {
	closeFile(&j.tail)
	total := size
	for _, s := range j.segments {
		total += s.size
	}
	var stat unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(j.dir), &stat); err != nil {
		return err
	}
	if total > journalBytes || stat.Bavail*uint64(stat.Bsize) < uint64(size+journalReserve) {
		return errJournalFull
	}
	path := filepath.Join(j.dir, fmt.Sprintf("%019d.rows", after))
	if j.tail, err = j.create(path); err != nil {
		return err
	}
	j.segments = append(j.segments, segment{path: path})
	return nil
}

// trim removes the segments whose rows are all committed.
func (j *journal) trim(committed int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for len(j.segments) > 0 && j.segments[0].last <= committed {
		_ = os.Remove(j.segments[0].path) // reset tries again
		j.segments = j.segments[1:]
	}
	if len(j.segments) == 0 {
		closeFile(&j.tail)
	}
}

// reset removes all rows from the journal, including those of an earlier agent, and closes its files. The promise file
// stays, so that the next agent still knows up to which revision this one has confirmed rows.
func (j *journal) reset() {
	j.mu.Lock()
	defer j.mu.Unlock()
	closeFile(&j.tail)
	closeFile(&j.promiseFile)
	j.segments = nil
	j.warned = false
	for _, path := range j.segmentPaths() {
		if err := os.Remove(path); err != nil {
			j.warnOnce(err)
		}
	}
}

// segmentPaths lists the segment files in the journal's directory, oldest first.
func (j *journal) segmentPaths() (paths []string) {
	entries, _ := os.ReadDir(j.dir) // missing rows are noticed by comparing the replica with the promise
	for _, e := range entries {
		if filepath.Ext(e.Name()) == ".rows" {
			paths = append(paths, filepath.Join(j.dir, e.Name()))
		}
	}
	return paths
}

// record is a frame of rows, and the revision that it follows.
type record struct {
	after int64
	*frame
}

// parseSegment returns the records in a segment's data. It stops at the first record that is cut off or invalid.
func (j *journal) parseSegment(data []byte) (records []record) {
	for len(data) > numberBytes {
		rest := bytes.NewReader(data[numberBytes:])
		fr, err := readFrame(rest)
		end := len(data) - rest.Len() + crc32.Size
		if err != nil || end > len(data) || !j.hasValidChecksum(data[:end]) || len(fr.rows) == 0 {
			break
		}
		records = append(records, record{int64(binary.BigEndian.Uint64(data)), fr})
		data = data[end:]
	}
	return records
}

// replay recovers the rows that the previous agent had confirmed to the master but not committed. It applies and
// commits the journal's records that continue the replica in the same term, up to promised, the highest confirmed
// revision. It ignores later records, which may come from a stream whose header was never accepted.
func (j *journal) replay(ctx context.Context, replica Copy, promised int64) error {
	from := replica.Revision()
	for _, path := range j.segmentPaths() {
		data, _ := durable.ReadBounded(path, journalBytes) // missing rows are noticed by comparing the replica with the promise
		for _, rec := range j.parseSegment(data) {
			notes := replica.Notes()
			continuesReplica := notes.Complete && notes.Term == rec.term && rec.after == replica.Revision()
			if !continuesReplica || rec.after >= promised {
				continue
			}
			if err := replica.Apply(ctx, rec.rows); err != nil {
				return err
			}
		}
	}
	if err := replica.Commit(ctx); err != nil {
		return err
	}
	if replica.Revision() > from {
		j.log.Info("recovered the writes that the previous agent had confirmed", "from", from, "to", replica.Revision())
	}
	return nil
}
