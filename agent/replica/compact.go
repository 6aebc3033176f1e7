package replica

import (
	"context"

	"relevo.dev/relevo/agent/replica/kine"
)

// compactAfter is the number of revisions after which a step of the compaction no longer waits for an empty inbox.
const compactAfter = 250

// compactionDue returns a channel that delivers the replica if it should compact itself now, and otherwise nil.
// etcd's replica never does, because etcd compacts after a promotion while it serves.
func (f *Follower) compactionDue(in *inbox) <-chan *kine.Copy {
	c, isKine := f.copy.(*kine.Copy)
	if !isKine || !c.CompactionDue() || f.torn || f.comparisons.Load() > 0 {
		return nil
	}
	if len(in.frames) > 0 && c.Revision() < f.compactedAt+compactAfter {
		return nil
	}
	due := make(chan *kine.Copy, 1)
	due <- c
	return due
}

// compact does one step, and commits it to keep the WAL small.
func (f *Follower) compact(ctx context.Context, c *kine.Copy) error {
	f.busy.Store(true)
	defer f.busy.Store(false)
	f.compactedAt = c.Revision()
	if err := c.Compact(ctx); err != nil {
		return err
	}
	return f.commit(ctx)
}

// holdCompaction keeps the replica's mark in place. A comparison begins anew whenever the mark moves.
func (f *Follower) holdCompaction() (release func()) {
	f.comparisons.Add(1)
	return func() { f.comparisons.Add(-1) }
}
