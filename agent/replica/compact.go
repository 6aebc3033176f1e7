package replica

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/replica/kine"
)

// compactAfter is the number of new revisions after which a step of the replica's compaction no longer waits for an
// empty inbox.
const compactAfter = 250

// compactRetry is the pause after a step has failed.
const compactRetry = 5 * time.Minute

// compactionDue returns a channel for a select: it delivers the replica at once if a step of its compaction should run
// now, and is nil otherwise. Incoming frames have priority, up to compactAfter revisions. A replica of etcd is never
// compacted here, because etcd compacts after a promotion while it already serves.
func (f *Follower) compactionDue(in *inbox) <-chan *kine.Copy {
	replica, isKine := f.copy.(*kine.Copy)
	// No step runs in the middle of a compaction of the master, during a comparison with it, or soon after a failed
	// step.
	if !isKine || !replica.CompactionDue() || f.inconsistent || f.comparisons.Load() > 0 || f.cfg.Clock() < f.nextCompactionAt {
		return nil
	}
	if len(in.frames) > 0 && replica.Revision() < f.lastCompactionRevision+compactAfter {
		return nil
	}
	due := make(chan *kine.Copy, 1)
	due <- replica
	return due
}

// compactStep commits the pending rows, and then deletes one batch of old versions from the replica, so that a
// promotion has less to compact. If that fails, it returns the error only for damage. Other failures, such as a full
// disk, are retried after compactRetry, because a replica that is not compacted is still usable.
func (f *Follower) compactStep(ctx context.Context, replica *kine.Copy) error {
	f.writing.Store(true)
	defer f.writing.Store(false)
	if err := f.commit(ctx); err != nil {
		return err
	}
	f.lastCompactionRevision = replica.Revision()
	err := replica.Compact(ctx)
	if err == nil || IsDamaged(err) {
		return err
	}
	f.nextCompactionAt = f.cfg.Clock() + compactRetry
	f.cfg.Log.Warn("the replica keeps its backlog, which a takeover would have to compact", "retry", compactRetry, "err", err)
	return nil
}

// pauseCompaction keeps the replica from compacting itself until resume is called. A comparison needs that, because it
// starts over whenever the compaction mark moves.
func (f *Follower) pauseCompaction() (resume func()) {
	f.comparisons.Add(1)
	return func() { f.comparisons.Add(-1) }
}
