package etcd

import (
	"context"
	"fmt"
	"io"
	"os"

	bolt "go.etcd.io/bbolt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// ReadPages calls use with the file of a copy. It holds no lock, which would make a commit fail. So the caller keeps
// commits away, and ends ctx before one comes after all: what is read from then on is an error.
func ReadPages(ctx context.Context, path string, use func(revlog.Image) error) error {
	var image revlog.Image
	err := view(path, func(tx *bolt.Tx) (err error) {
		image.Size = tx.Size()
		if image.Head, image.Compact, err = position(tx); err == nil {
			image.Notes, err = readNotes(tx)
		}
		if live, err := objects(ctx, tx, image.Head); err == nil { // the image is useful without them
			for i := range live {
				image.Keys = append(image.Keys, live[i].Name)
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
	image.File = untilDone{ctx, io.LimitReader(f, image.Size)}
	return use(image)
}

type untilDone struct {
	ctx context.Context
	r   io.Reader
}

func (u untilDone) Read(p []byte) (int, error) {
	n, err := u.r.Read(p)
	if why := context.Cause(u.ctx); why != nil { // after the read, so that it covers these bytes
		return 0, why
	}
	return n, err
}
