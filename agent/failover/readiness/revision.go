package readiness

import (
	"context"
	"errors"
	"time"
)

// readLimit limits how long a caller waits for this host's own datastore to be read.
const readLimit = 5 * time.Second

var errDiskHangs = errors.New("this host's own datastore cannot be read: its disk does not answer")

// OwnRevision reads the newest revision of this host's own datastore. A disk that hangs can block the read in the
// kernel indefinitely. OwnRevision then returns errDiskHangs after readLimit, since the caller may have to release a term.
func (c *Checker) OwnRevision(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	type answer struct {
		rev uint64
		err error
	}
	select {
	case c.readSlot <- struct{}{}:
	case <-ctx.Done():
		return 0, errDiskHangs
	}
	done := make(chan answer, 1)
	go func() {
		defer func() { <-c.readSlot }()
		rev, err := c.host.Data.OwnRevision(ctx)
		done <- answer{rev, err}
	}()
	select {
	case r := <-done:
		return r.rev, r.err
	case <-ctx.Done():
		return 0, errDiskHangs
	}
}

// RefreshOwnRevision reads the newest revision of this host's own datastore and keeps it. What this host
// wrote as the master, or what a failed promotion put there, counts when the next master is chosen.
func (c *Checker) RefreshOwnRevision(ctx context.Context) {
	rev, err := c.OwnRevision(ctx)
	if err != nil {
		c.log.Warn("this host's own datastore cannot be read", "err", err)
		return
	}
	c.ownRevision.Store(rev)
}

// LastOwnRevision returns the revision of this host's own datastore as it was read last; 0 = none.
func (c *Checker) LastOwnRevision() uint64 { return c.ownRevision.Load() }

// SetOwnRevision stores a revision of this host's own datastore that the caller has read, for LastOwnRevision.
func (c *Checker) SetOwnRevision(rev uint64) { c.ownRevision.Store(rev) }
