package revlog

import (
	"context"
	"io"
)

// Change describes one row without its whole value.
type Change struct {
	Revision       int64
	Name           string // the key
	Created        bool
	Deleted        bool
	CreateRevision int64 // the revision that created the object; 0 for a tombstone that does not record it
	Size           int64 // of the value, in bytes
	// Prefix is the beginning of the value; for a tombstone, of the value that was deleted.
	Prefix []byte
}

// Position tells a database's newest revision, its compaction mark and its notes.
type Position struct {
	Head    int64 // revision up to which the database has all rows
	Compact int64 // revision up to which it is compacted
	Notes   Notes
}

// Image is the file of a database at one moment.
type Image struct {
	Position
	Size int64
	File io.Reader
	// Keys lists the keys of the objects that exist, or is nil if they could not be read.
	Keys []string
}

// Anchored is a database that can tell its newest row at or below a revision.
type Anchored interface {
	Anchor(ctx context.Context, atMost int64) (a Anchor, ok bool, err error)
}
