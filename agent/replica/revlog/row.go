package revlog

import (
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"hash/crc32"
)

// CompactKey is the name of the row whose prev_revision tells how far the log is compacted.
// kine updates no other row in place.
const CompactKey = "compact_rev_key"

// Row is one row of kine's table. Columns may be NULL. For a create, kine 0.17 writes NULL into create_revision where
// earlier versions write 0, and the replica preserves the difference.
type Row struct {
	ID             int64  // the revision
	Name           string // the key
	Created        sql.NullInt64
	Deleted        sql.NullInt64
	CreateRevision sql.NullInt64
	PrevRevision   sql.NullInt64
	Lease          sql.NullInt64
	Value          []byte // nil is NULL, empty is an empty blob
	OldValue       []byte
}

// Size returns the approximate size of the row in bytes, by which batches and queues are limited.
func (r *Row) Size() int { return 64 + len(r.Name) + len(r.Value) + len(r.OldValue) }

// MetaChecksum returns the checksum of all columns but the values, which are too large to read again for a comparison.
// Rows never change, except for prev_revision of compact_rev_key, so that row's checksum covers only its id and name.
func (r *Row) MetaChecksum() uint32 {
	buf := make([]byte, 0, 96)
	buf = binary.BigEndian.AppendUint64(buf, uint64(r.ID))
	buf = append(buf, r.Name...)
	for _, v := range []sql.NullInt64{r.Created, r.Deleted, r.CreateRevision, r.PrevRevision, r.Lease} {
		if r.Name == CompactKey {
			break
		}
		buf = append(buf, 0)
		if v.Valid {
			buf[len(buf)-1] = 1
			buf = binary.BigEndian.AppendUint64(buf, uint64(v.Int64))
		}
	}
	return crc32.Checksum(buf, castagnoli)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Sum returns the checksum of the whole row.
func (r *Row) Sum() [sha256.Size]byte {
	h := sha256.New()
	var b [8]byte
	writeNumber := func(v uint64) {
		binary.BigEndian.PutUint64(b[:], v)
		h.Write(b[:])
	}
	writeNumber(uint64(r.MetaChecksum()))
	for _, v := range [][]byte{[]byte(r.Name), r.Value, r.OldValue} {
		writeNumber(uint64(len(v)))
		h.Write(v)
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// Survivor identifies a row that a compaction has left: by its id, and by the checksum of the row without its values.
type Survivor struct {
	ID           int64
	MetaChecksum uint32
}

// CompactRow is a row named compact_rev_key. There should be only one. A bug in old versions of kine left two, and kine
// removes the lesser at its next start.
type CompactRow struct{ ID, Revision int64 }

// Anchor is the newest row that the master still has at or below a revision, with its checksum. A replica with another
// history has a different row there, or none.
type Anchor struct {
	ID  int64
	Sum [sha256.Size]byte
}

// Fork describes a jump of the revisions, at a promotion or after a power cut. The revisions after From and before Gap
// were never part of this history, or were lost. So a replica whose newest revision lies strictly between them has rows
// that the master lacks.
type Fork struct {
	Term uint64
	From int64 // revision up to which the datastore had everything
	Gap  int64 // revision from which it continued
}

// Contains reports whether revision lies among those that the jump skipped. A replica that ends there has rows that the
// master lacks.
func (f Fork) Contains(revision int64) bool { return revision > f.From && revision < f.Gap }
