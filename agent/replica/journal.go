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

// A standby confirms rows long before it commits them. Meanwhile a journal on a tmpfs keeps them for the next agent:
//
//	promise  the run, and the highest revision confirmed in it
//	N.rows   records: the revision that a frame follows, the frame, a checksum
//
// The promise is overwritten in place, so it stays true when there is no room for rows. An agent that cannot reach
// it begins a new run, and the arbiter then knows that writes may be lost.
const (
	segmentBytes = 1 << 20
	// journalBytes exceeds what can wait in the inbox and in the open transaction.
	journalBytes = 32 << 20
	// journalReserve stays free for others: systemd refuses to reload with less than 16 MiB in /run.
	journalReserve = 20 << 20
)

var errJournalFull = errors.New("there is not enough free space")

// journal is safe for concurrent use. Without a directory it keeps nothing.
type journal struct {
	dir  string
	seed uint32 // of the checksums, so that another cluster's files do not count
	log  *slog.Logger

	mu       sync.Mutex
	promise  *os.File
	segments []segment
	tail     *os.File // the last segment, while it takes more
	warned   bool
}

type segment struct {
	path string
	last int64 // revision
	size int
}

func newJournal(dir, cluster string, log *slog.Logger) *journal {
	return &journal{dir: dir, seed: crc32.ChecksumIEEE([]byte(cluster)), log: log}
}

func (j *journal) enabled() bool { return j.dir != "" }

func (j *journal) promisePath() string { return filepath.Join(j.dir, "promise") }

func (j *journal) seal(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Update(j.seed, crc32.IEEETable, b))
}

func (j *journal) isSealed(b []byte) bool {
	n := len(b) - crc32.Size
	return binary.BigEndian.Uint32(b[n:]) == crc32.Update(j.seed, crc32.IEEETable, b[:n])
}

// lastPromise returns what the previous agent has confirmed; revision 0 = nothing.
func (j *journal) lastPromise() (run uint64, revision int64) {
	const size = 16 + crc32.Size
	if !j.enabled() {
		return 0, 0
	}
	b, err := durable.ReadBounded(j.promisePath(), size)
	if err != nil || len(b) != size || !j.isSealed(b) {
		return 0, 0
	}
	return binary.BigEndian.Uint64(b), int64(binary.BigEndian.Uint64(b[8:]))
}

// setPromise must precede the confirmation.
func (j *journal) setPromise(run uint64, revision int64) {
	if !j.enabled() {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	var err error
	if j.promise == nil {
		j.promise, err = j.create(j.promisePath())
	}
	if err == nil {
		b := binary.BigEndian.AppendUint64(nil, run)
		_, err = j.promise.WriteAt(j.seal(binary.BigEndian.AppendUint64(b, uint64(revision))), 0)
	}
	if err != nil {
		closeFile(&j.promise)
		j.warn(errors.Join(err, os.RemoveAll(j.promisePath())))
	}
}

func (j *journal) create(path string) (*os.File, error) {
	if err := os.MkdirAll(j.dir, 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
}

func closeFile(f **os.File) {
	if *f != nil {
		_ = (*f).Close() // a tmpfs reports its errors with the write
		*f = nil
	}
}

func (j *journal) warn(err error) {
	if !j.warned {
		j.log.Warn("cannot journal confirmed writes, so they would not survive this agent; `df -h /run` shows the free space", "dir", j.dir, "err", err)
	}
	j.warned = true
}

// add keeps a frame of rows that follows a revision. After a failure the standby confirms from memory alone, which
// still covers the loss of the master.
func (j *journal) add(after int64, fr *frame) {
	if !j.enabled() || offJournal {
		return
	}
	record := j.seal(appendFrame(binary.BigEndian.AppendUint64(nil, uint64(after)), fr))
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.tail == nil || j.segments[len(j.segments)-1].size+len(record) > segmentBytes {
		if err := j.rotate(after, max(len(record), segmentBytes)); err != nil {
			j.warn(err)
			return
		}
	}
	s := &j.segments[len(j.segments)-1]
	s.last = fr.rows[len(fr.rows)-1].ID
	s.size += len(record)
	if _, err := j.tail.Write(record); err != nil {
		closeFile(&j.tail)
		j.warn(err)
	}
}

// rotate begins a segment that may grow to size.
func (j *journal) rotate(after int64, size int) (err error) {
	closeFile(&j.tail)
	total := size
	for _, s := range j.segments {
		total += s.size
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(j.dir), &fs); err != nil {
		return err
	}
	if total > journalBytes || fs.Bavail*uint64(fs.Bsize) < uint64(size+journalReserve) {
		return errJournalFull
	}
	path := filepath.Join(j.dir, fmt.Sprintf("%019d.rows", after))
	if j.tail, err = j.create(path); err != nil {
		return err
	}
	j.segments = append(j.segments, segment{path: path})
	return nil
}

// trim drops the segments that are committed.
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

// reset drops all rows, also those of an earlier agent, and closes the files. The promise stays.
func (j *journal) reset() {
	j.mu.Lock()
	defer j.mu.Unlock()
	closeFile(&j.tail)
	closeFile(&j.promise)
	j.segments = nil
	j.warned = false
	for _, path := range j.files() {
		if err := os.Remove(path); err != nil {
			j.warn(err)
		}
	}
}

// files lists the segments in the directory, oldest first.
func (j *journal) files() (paths []string) {
	entries, _ := os.ReadDir(j.dir) // the promise tells if rows are missing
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

// parse returns the records of a segment, up to the first that is not whole.
func (j *journal) parse(b []byte) (records []record) {
	for len(b) > 8 {
		rest := bytes.NewReader(b[8:])
		fr, err := readFrame(rest)
		end := len(b) - rest.Len() + crc32.Size
		if err != nil || end > len(b) || !j.isSealed(b[:end]) || len(fr.rows) == 0 {
			break
		}
		records = append(records, record{int64(binary.BigEndian.Uint64(b)), fr})
		b = b[end:]
	}
	return records
}

// replay commits the rows up to promised that continue the copy. Later ones may be from a stream whose header was
// never accepted.
func (j *journal) replay(ctx context.Context, c Copy, promised int64) error {
	from := c.Revision()
	for _, path := range j.files() {
		b, _ := durable.ReadBounded(path, journalBytes) // the promise tells if rows are missing
		for _, r := range j.parse(b) {
			if n := c.Notes(); !n.Complete || n.Term != r.term || r.after != c.Revision() || r.after >= promised {
				continue
			}
			if err := c.Apply(ctx, r.rows); err != nil {
				return err
			}
		}
	}
	if err := c.Commit(ctx); err != nil {
		return err
	}
	if c.Revision() > from {
		j.log.Info("recovered the writes that the previous agent had confirmed", "from", from, "to", c.Revision())
	}
	return nil
}
