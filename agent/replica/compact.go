package replica

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/replica/kine"
)

// compactAfter is the number of revisions after which a step of the compaction no longer waits for an empty inbox.
const compactAfter = 250

// compactRetry is the pause after a step has failed.
const compactRetry = 5 * time.Minute

// compactionDue returns a channel that delivers the replica if it should compact itself now, and otherwise nil.
// etcd's replica never does, because etcd compacts after a promotion while it serves.
func (f *Follower) compactionDue(in *inbox) <-chan *kine.Copy {
	c, isKine := f.copy.(*kine.Copy)
	if !isKine || !c.CompactionDue() || f.torn || f.comparisons.Load() > 0 || f.cfg.Clock() < f.compactFrom {
		return nil
	}
	if len(in.frames) > 0 && c.Revision() < f.compactedAt+compactAfter {
		return nil
	}
	due := make(chan *kine.Copy, 1)
	due <- c
	return due
}

// compact does one step. Only damage ends the stream: a replica with a backlog is still a replica.
func (f *Follower) compact(ctx context.Context, c *kine.Copy) error {
	f.busy.Store(true)
	defer f.busy.Store(false)
	if err := f.commit(ctx); err != nil {
		return err
	}
	f.compactedAt = c.Revision()
	err := c.Compact(ctx)
	if err == nil || IsDamaged(err) {
		return err
	}
	f.compactFrom = f.cfg.Clock() + compactRetry
	f.cfg.Log.Warn("the replica keeps its backlog, which a takeover would have to compact", "retry", compactRetry, "err", err)
	return nil
}

// holdCompaction keeps the replica's mark in place. A comparison begins anew whenever the mark moves.
func (f *Follower) holdCompaction() (release func()) {
	f.comparisons.Add(1)
	return func() { f.comparisons.Add(-1) }
}
