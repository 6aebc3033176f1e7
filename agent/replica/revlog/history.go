package revlog

import (
	"context"
	"fmt"
	"io"
)

// Change describes one row without its whole value.
type Change struct {
	Revision       int64
	Name           string // the key
	Created        bool
	Deleted        bool
	CreateRevision int64 // of the object; 0 if it is a tombstone without it
	Size           int64 // of the value, in bytes
	// Prefix is the beginning of the value; for a tombstone, of the value that was deleted.
	Prefix []byte
}

// Position tells how far a database goes, and what its notes say.
type Position struct {
	Head    int64 // revision up to which it has everything
	Compact int64 // revision up to which it is compacted
	Notes   Notes
}

// Image is the file of a database at one moment.
type Image struct {
	Position
	Size int64
	File io.Reader
	// Keys lists the objects that exist; nil = they could not be read.
	Keys []string
}

// maxAnchors limits how many rows SharesPast compares to find one that both databases have.
const maxAnchors = 200

// Anchored is a database that can tell its newest row at or below a revision.
type Anchored interface {
	Anchor(ctx context.Context, atMost int64) (a Anchor, ok bool, err error)
}

// SharesPast compares the newest row at or below a revision that both databases have. The error
// is ErrMismatch if the two rows differ: then the databases have different histories.
func SharesPast(ctx context.Context, one, other Anchored, atMost int64) error {
	for range maxAnchors {
		a, ok, err := one.Anchor(ctx, atMost)
		if err != nil || !ok {
			return err
		}
		b, ok, err := other.Anchor(ctx, a.ID)
		if err != nil {
			return err
		}
		if ok && b.ID == a.ID {
			if a.Sum != b.Sum {
				return fmt.Errorf("%w: revision %d", ErrMismatch, a.ID)
			}
			return nil
		}
		atMost = a.ID - 1
	}
	return nil
}
