package replica

import (
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/revlog"
)

// streamVersion is the version of the stream's format. A standby refuses any other version, and names both in its
// error.
const streamVersion = 1

// maxFrame limits the size of a frame on the wire, in bytes.
const maxFrame = revlog.MaxRow + revlog.MaxBatchBytes + 64<<10

// kind is the type of a frame.
type kind byte

const (
	kindHeader kind = iota + 1
	kindRows
	kindSurvivors // the rows that a compaction has left
	kindMark      // the revision up to which the log is compacted
	kindHeartbeat
	kindError
	kindAnswered // sent only to a standby that asks for it, see paramAnswered
)

// paramAnswered is the parameter by which a standby asks for frames of kindAnswered. Release 9 would refuse them.
const paramAnswered = "answered"

// frame is one message of the stream: 4 bytes length (big endian, of what follows), 1 byte
// kind, the term as a varint, then the fields of the kind.
type frame struct {
	kind   kind
	term   uint64
	header header
	rows   []revlog.Row // kindRows
	// compact is the revision up to which the master's log was compacted when it read the rows (kindRows) or listed the
	// survivors (kindSurvivors).
	compact   int64
	survivors []revlog.Survivor // kindSurvivors: the rows that exist with after < id <= upTo
	after     int64
	upTo      int64
	compacts  []revlog.CompactRow // kindMark
	seq       int64
	answered  int64  // kindAnswered: see [Source.SetAnswered]
	head      int64  // kindHeartbeat: the master's newest revision
	identity  string // kindHeartbeat: digest of the identity, "" while it cannot be read
	err       string // kindError: why the stream ends; kindHeartbeat: why the identity cannot be read
	// reason is the code of err in a heartbeat. It is the last field, and is left out if empty.
	reason lease.Reason
}

// header is the content of the first frame.
type header struct {
	version   uint64
	cluster   string
	schema    revlog.Schema
	head      int64
	anchor    revlog.Anchor
	hasAnchor bool
	forks     []revlog.Fork
}

var errFrame = errors.New("malformed frame in the replication stream")

// appendFrame appends the encoded frame to buf.
func appendFrame(buf []byte, f *frame) []byte {
	start := len(buf)
	e := encoder{append(buf, 0, 0, 0, 0, byte(f.kind))} // the four bytes of the length are filled in at the end
	e.uint(f.term)
	switch f.kind {
	case kindHeader:
		e.header(&f.header)
	case kindRows:
		e.int(f.compact)
		e.uint(uint64(len(f.rows)))
		for i := range f.rows {
			e.row(&f.rows[i])
		}
	case kindSurvivors:
		e.int(f.compact)
		e.int(f.after)
		e.int(f.upTo)
		e.uint(uint64(len(f.survivors)))
		lastID := f.after
		for _, s := range f.survivors {
			// Each id is sent as its distance from the previous id.
			e.uint(uint64(s.ID - lastID))
			e.buf = binary.BigEndian.AppendUint32(e.buf, s.MetaChecksum)
			lastID = s.ID
		}
	case kindMark:
		e.int(f.seq)
		e.uint(uint64(len(f.compacts)))
		for _, c := range f.compacts {
			e.int(c.ID)
			e.int(c.Revision)
		}
	case kindHeartbeat:
		e.int(f.head)
		e.str(f.identity)
		e.str(f.err)
		if f.reason != "" {
			e.str(string(f.reason))
		}
	case kindError:
		e.str(f.err)
	case kindAnswered:
		e.int(f.answered)
	}
	binary.BigEndian.PutUint32(e.buf[start:], uint32(len(e.buf)-start-4))
	return e.buf
}

// encoder appends the fields of a frame to buf.
type encoder struct{ buf []byte }

func (e *encoder) uint(v uint64) { e.buf = binary.AppendUvarint(e.buf, v) }
func (e *encoder) int(v int64)   { e.buf = binary.AppendVarint(e.buf, v) }
func (e *encoder) str(s string)  { e.uint(uint64(len(s))); e.buf = append(e.buf, s...) }

// blob appends a value that may be NULL. It writes the length plus one, so that 0 can mean NULL.
func (e *encoder) blob(v []byte) {
	if v == nil {
		e.uint(0)
		return
	}
	e.uint(uint64(len(v)) + 1)
	e.buf = append(e.buf, v...)
}

// row appends a row. Each nullable number is preceded by one byte: 0 for NULL, 1 if the number follows.
func (e *encoder) row(r *revlog.Row) {
	e.int(r.ID)
	e.str(r.Name)
	for _, v := range []sql.NullInt64{r.Created, r.Deleted, r.CreateRevision, r.PrevRevision, r.Lease} {
		if !v.Valid {
			e.buf = append(e.buf, 0)
			continue
		}
		e.buf = append(e.buf, 1)
		e.int(v.Int64)
	}
	e.blob(r.Value)
	e.blob(r.OldValue)
}

// header appends the content of a stream's first frame, by which a standby checks that the master's datastore continues
// its replica. One byte tells whether the optional anchor (the checksum of one row) is included.
func (e *encoder) header(h *header) {
	e.uint(h.version)
	e.str(h.cluster)
	e.str(h.schema.NameType)
	e.uint(uint64(len(h.schema.Indexes)))
	for _, n := range h.schema.Indexes {
		e.str(n)
	}
	e.int(h.head)
	if h.hasAnchor {
		e.buf = append(e.buf, 1)
		e.int(h.anchor.ID)
		e.buf = append(e.buf, h.anchor.Sum[:]...)
	} else {
		e.buf = append(e.buf, 0)
	}
	e.uint(uint64(len(h.forks)))
	for _, f := range h.forks {
		e.uint(f.Term)
		e.int(f.From)
		e.int(f.Gap)
	}
}

// readFrame reads one frame. The error is io.EOF if the stream ended between two frames, and
// io.ErrUnexpectedEOF within one. Memory grows with the bytes that arrived, not with the
// announced length.
func readFrame(r io.Reader) (*frame, error) {
	var prefix [4]byte
	if _, err := io.ReadFull(r, prefix[:]); err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(prefix[:])
	if length < 2 || length > maxFrame { // the kind and the term take at least two bytes
		return nil, fmt.Errorf("%w: length %d", errFrame, length)
	}
	buf := make([]byte, 0, min(length, revlog.MaxBatchBytes))
	for uint32(len(buf)) < length {
		if len(buf) == cap(buf) {
			// Let append grow the capacity, and keep the length.
			buf = append(buf, 0)[:len(buf)]
		}
		chunk := buf[len(buf):min(cap(buf), int(length))]
		got, err := io.ReadFull(r, chunk)
		buf = buf[:len(buf)+got]
		if err != nil {
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
	}
	return decodeFrame(buf)
}

// decodeFrame decodes a frame without its length prefix. The error is errFrame if a field is cut off or exceeds its
// limit, or if bytes are left over.
func decodeFrame(buf []byte) (*frame, error) {
	d := decoder{rest: buf}
	f := &frame{kind: kind(d.byte())}
	f.term = d.uint()
	switch f.kind {
	case kindHeader:
		d.header(&f.header)
	case kindRows:
		f.compact = d.int()
		n := d.count(maxRows, minRowBytes)
		for i := 0; i < n && d.err == nil; i++ {
			f.rows = append(f.rows, d.row())
		}
	case kindSurvivors:
		f.compact = d.int()
		f.after = d.int()
		f.upTo = d.int()
		n := d.count(maxSurvivors, minSurvivorBytes)
		f.survivors = make([]revlog.Survivor, 0, n)
		lastID := f.after
		for i := 0; i < n && d.err == nil; i++ {
			distance := d.uint() // from the previous id
			if distance > math.MaxInt64-uint64(max(lastID, 0)) {
				d.fail()
			}
			lastID += int64(distance)
			f.survivors = append(f.survivors, revlog.Survivor{ID: lastID, MetaChecksum: d.uint32()})
		}
		if lastID > f.upTo || f.after < 0 {
			d.fail()
		}
	case kindMark:
		f.seq = d.int()
		n := d.count(maxCompactRows, minCompactRowBytes)
		for i := 0; i < n && d.err == nil; i++ {
			f.compacts = append(f.compacts, revlog.CompactRow{ID: d.int(), Revision: d.int()})
		}
	case kindHeartbeat:
		f.head = d.int()
		f.identity = d.str(maxText)
		f.err = d.str(maxText)
		// The reason is optional: it is left out if empty.
		if len(d.rest) > 0 {
			f.reason = lease.Reason(d.str(maxText))
		}
	case kindError:
		f.err = d.str(maxText)
	case kindAnswered:
		f.answered = d.int()
	default:
		d.fail()
	}
	if d.err == nil && len(d.rest) != 0 {
		d.fail()
	}
	return f, d.err
}

// Limits of the fields of a frame.
const (
	maxText        = 4 << 10  // bytes of a message or of a name in the header
	maxName        = 64 << 10 // bytes of a key
	maxSurvivors   = 16 << 10
	maxRows        = 64 << 10 // in etcd, an expiring lease may delete this many objects in one revision
	maxCompactRows = 16
	maxHeaderItems = 64 // indexes, and likewise forks
)

// The smallest encoded sizes of the items of a list, in bytes.
const (
	minRowBytes        = 9
	minSurvivorBytes   = 5
	minCompactRowBytes = 2
	minIndexBytes      = 1
	minForkBytes       = 3
)

// decoder reads fields from the front of rest. After the first error, every field reads as zero.
type decoder struct {
	rest []byte
	err  error
}

// fail marks the frame as malformed, and discards its remaining bytes.
func (d *decoder) fail() {
	if d.err == nil {
		d.err = errFrame
	}
	d.rest = nil
}

// take consumes and returns the next n bytes, or fails and returns nil if there are fewer.
func (d *decoder) take(n uint64) []byte {
	if n > uint64(len(d.rest)) {
		d.fail()
		return nil
	}
	v := d.rest[:n:n]
	d.rest = d.rest[n:]
	return v
}

func (d *decoder) byte() byte {
	if v := d.take(1); v != nil {
		return v[0]
	}
	return 0
}

func (d *decoder) uint32() uint32 {
	if v := d.take(4); v != nil {
		return binary.BigEndian.Uint32(v)
	}
	return 0
}

func (d *decoder) uint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *decoder) int() int64 {
	v, n := binary.Varint(d.rest)
	if n <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// count reads the number of items in the list that follows. It fails if there are more than maxItems, or if the rest of
// the frame is too short for them, so that a false count cannot cause a large allocation.
func (d *decoder) count(maxItems, minItemBytes uint64) int {
	n := d.uint()
	if n > maxItems || n*minItemBytes > uint64(len(d.rest)) {
		d.fail()
		return 0
	}
	return int(n)
}

// str reads a string, and fails if it is longer than maxBytes.
func (d *decoder) str(maxBytes uint64) string {
	n := d.uint()
	if n > maxBytes {
		d.fail()
		return ""
	}
	return string(d.take(n))
}

// blob reads a value that may be NULL (nil). The result is not copied: it points into the frame's buffer.
func (d *decoder) blob() []byte {
	n := d.uint()
	if n == 0 {
		return nil
	}
	return d.take(n - 1)
}

// row reads what [encoder.row] wrote.
func (d *decoder) row() (r revlog.Row) {
	r.ID = d.int()
	r.Name = d.str(maxName)
	for _, v := range []*sql.NullInt64{&r.Created, &r.Deleted, &r.CreateRevision, &r.PrevRevision, &r.Lease} {
		switch d.byte() {
		case 0:
		case 1:
			*v = sql.NullInt64{Int64: d.int(), Valid: true}
		default:
			d.fail()
		}
	}
	r.Value = d.blob()
	r.OldValue = d.blob()
	return r
}

// header reads what [encoder.header] wrote. In a header of another version it reads only the version and the cluster.
func (d *decoder) header(h *header) {
	h.version = d.uint()
	h.cluster = d.str(maxText)
	if h.version != streamVersion {
		d.rest = nil // another version may lay out the remaining fields differently
		return
	}
	h.schema.NameType = d.str(maxText)
	for n := d.count(maxHeaderItems, minIndexBytes); n > 0 && d.err == nil; n-- {
		h.schema.Indexes = append(h.schema.Indexes, d.str(maxText))
	}
	h.head = d.int()
	switch d.byte() {
	case 0:
	case 1:
		h.hasAnchor = true
		h.anchor.ID = d.int()
		copy(h.anchor.Sum[:], d.take(uint64(len(h.anchor.Sum))))
	default:
		d.fail()
	}
	for n := d.count(maxHeaderItems, minForkBytes); n > 0 && d.err == nil; n-- {
		h.forks = append(h.forks, revlog.Fork{Term: d.uint(), From: d.int(), Gap: d.int()})
	}
}
