package revlog

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
)

// Digest is the checksum of the rows of a range: the first half of a SHA-256. It covers all
// columns, and which of them are NULL.
type Digest [16]byte

// MarshalText returns hexadecimal digits.
func (d Digest) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, d[:]), nil }

// UnmarshalText reads what MarshalText returned.
func (d *Digest) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(d)) {
		return fmt.Errorf("a checksum has %d digits, not %d", hex.EncodedLen(len(d)), len(text))
	}
	_, err := hex.Decode(d[:], text)
	return err
}

// Limits of one query, for both sides.
const (
	MaxParts = 64  // sub-ranges that are summed in one pass
	maxList  = 256 // rows that are listed one by one
)

// Query asks one side of a comparison about the rows with After < revision <= UpTo. Rows that a compaction up to the
// revision At would remove are left out, so that differently compacted sides can be compared. The zero Query asks only
// for the head and the compaction mark.
type Query struct {
	At    int64 `json:"at"`
	After int64 `json:"after"`
	UpTo  int64 `json:"up_to"`
	Parts int   `json:"parts"` // number of sub-ranges of equal width to sum; 0: list the rows
}

// Reply is one side's answer to a Query.
type Reply struct {
	// Head is the revision up to which this side has everything.
	Head int64 `json:"head"`
	// Compact is this side's compaction mark. If it is above Query.At, the reply has no sums or rows, and the caller
	// must ask again at a higher revision.
	Compact int64 `json:"compact"`
	// Partial means that this side is a replica whose first transfer is not complete yet.
	Partial bool     `json:"partial,omitempty"`
	Sums    []Sum    `json:"sums,omitempty"`
	List    []RowSum `json:"list,omitempty"`
	// More means that there are more rows than maxList. Then List is empty.
	More bool `json:"more,omitempty"`
}

// Sum is the checksum of one sub-range. Its index in Reply.Sums tells which one.
type Sum struct {
	Rows   int64  `json:"rows"`
	Digest Digest `json:"digest"`
}

// RowSum is the checksum of one row.
type RowSum struct {
	Revision int64  `json:"revision"`
	Name     string `json:"name"`
	Digest   Digest `json:"digest"`
}

// Validate returns an error if the query is malformed.
func (q Query) Validate() error {
	if q.At < 0 || q.After < 0 || q.UpTo < q.After || q.Parts < 0 || q.Parts > MaxParts {
		return fmt.Errorf("a query for the revisions from %d to %d in %d parts at %d is malformed", q.After, q.UpTo, q.Parts, q.At)
	}
	return nil
}

// boundary returns the last revision of sub-range i-1 of the query; sub-range i begins after it. If the width does not
// divide evenly, the first sub-ranges are one revision wider.
func (q Query) boundary(i int) int64 {
	width := q.UpTo - q.After
	parts := int64(q.Parts)
	n := int64(i)
	return q.After + width/parts*n + min(n, width%parts)
}

// Summer builds the Reply to a Query. The reader of a database passes it the rows that the query covers, in the order
// of their revisions.
type Summer struct {
	Reply Reply
	query Query
	part  int // sub-range that is being summed
	rows  int64
	hash  hash.Hash
	buf   []byte
}

// NewSummer returns a Summer for a valid query.
func NewSummer(q Query) *Summer {
	s := &Summer{query: q, hash: sha256.New()}
	if q.Parts > 0 {
		s.Reply.Sums = make([]Sum, q.Parts)
	}
	return s
}

// Add adds one row to the checksum of its sub-range, or to the list if the query asks for a list. write must write the
// row to the hash in such a way that no two different rows produce the same bytes. It gets scratch memory in buf, and
// returns that memory for the next call.
func (s *Summer) Add(revision int64, name []byte, write func(h hash.Hash, buf []byte) []byte) {
	if s.query.Parts > 0 {
		for revision > s.query.boundary(s.part+1) {
			s.finishPartsBefore(s.part + 1)
		}
		s.rows++
		s.buf = write(s.hash, s.buf)
		return
	}
	if len(s.Reply.List) == maxList {
		s.Reply.More = true
		return
	}
	s.buf = write(s.hash, s.buf)
	s.Reply.List = append(s.Reply.List, RowSum{Revision: revision, Name: string(name), Digest: s.takeDigest()})
}

// Finish completes the checksums and returns the reply. The reply has neither sums nor rows if the list would be too
// long, or if the database was compacted beyond the query's revision.
func (s *Summer) Finish() Reply {
	if s.Reply.More || s.Reply.Compact > s.query.At {
		s.Reply.Sums = nil
		s.Reply.List = nil
		return s.Reply
	}
	s.finishPartsBefore(s.query.Parts)
	return s.Reply
}

// finishPartsBefore stores the checksums of all unfinished sub-ranges before part in the reply.
func (s *Summer) finishPartsBefore(part int) {
	for ; s.part < part; s.part++ {
		s.Reply.Sums[s.part] = Sum{Rows: s.rows, Digest: s.takeDigest()}
		s.rows = 0
	}
}

// takeDigest returns the checksum of what was written since the last call, and resets the hash.
func (s *Summer) takeDigest() Digest {
	s.buf = s.hash.Sum(s.buf[:0])
	s.hash.Reset()
	return Digest(s.buf[:len(Digest{})])
}
