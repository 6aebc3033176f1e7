package etcd

import (
	"context"
	"fmt"
	"io"
	"os"

	bolt "go.etcd.io/bbolt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// ReadPages calls use with an image of the replica's file. It holds no lock on the file meanwhile, because a lock
// would make a commit fail. So the caller has to hold commits back, and to cancel ctx before it lets one happen. From
// then on, reading the image fails.
func ReadPages(ctx context.Context, path string, use func(revlog.Image) error) error {
	var image revlog.Image
	err := viewDatabase(path, func(tx *bolt.Tx) (err error) {
		image.Size = tx.Size()
		if image.Head, image.Compact, err = readPosition(tx); err == nil {
			image.Notes, err = readNotes(tx)
		}
		if existing, err := readObjects(ctx, tx, image.Head); err == nil { // the image is useful even without the keys
			for i := range existing {
				image.Keys = append(image.Keys, existing[i].Name)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("read the datastore: %w", err)
	}
	defer f.Close()
	image.File = contextReader{ctx, io.LimitReader(f, image.Size)}
	return use(image)
}

// contextReader reads the replica's file for ReadPages, and fails once ctx has ended.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

// Read reads from the replica's file, and discards the bytes if ctx has ended. The follower cancels ctx just before it
// writes to that file. So if ctx is still alive after the read, no write can have changed the bytes; a check before the
// read would not prove that.
func (c contextReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	if cause := context.Cause(c.ctx); cause != nil {
		return 0, cause
	}
	return n, err
}
