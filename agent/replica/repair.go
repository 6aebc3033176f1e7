package replica

import (
	"context"
	"errors"
	"sync"
	"time"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/util/wait"
)

// startRepair removes, in the background, the obsolete rows that releases up to 7 have left below kine's compaction
// mark; see [kine.Reader.Repair]. The jump of the revisions at a promotion removes them too, but a master may run for
// months without one. stop cancels the repair and waits for it.
func (s *Source) startRepair(ctx context.Context, r *kine.Reader) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { s.repair(ctx, r) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// repair removes the obsolete rows that releases up to 7 have left below kine's compaction mark. It retries until that
// succeeds or ctx ends, because a busy database or a full disk may pass. It waits while the datastore is known to be
// damaged.
func (s *Source) repair(ctx context.Context, r *kine.Reader) {
	defer s.repairErr.Store(nil)
	retry := wait.Backoff{First: 5 * s.cfg.heartbeatEvery, Longest: 5 * time.Minute}
	for {
		for s.damaged.Load() { // damaged indexes could make live rows look obsolete
			if !wait.For(ctx, retry.Next()) {
				return
			}
		}
		deleted, err := r.Repair(ctx)
		if deleted > 0 {
			s.repairs.Add(1) // makes the streams tell the standbys which rows are left
			s.cfg.Log.Warn("removed obsolete rows that an earlier release left in the datastore; deleted objects may have returned: "+
				"see /usr/share/doc/relevo/CHANGELOG.md", "rows", deleted)
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		if errors.Is(err, kine.ErrLeftovers) {
			s.repairErr.Store(&err)
		}
		pause := retry.Next()
		s.cfg.Log.Warn("the search for obsolete rows in the datastore, or their removal, has failed", "retry", pause, "err", err)
		if !wait.For(ctx, pause) {
			return
		}
	}
}

// RepairErr returns why obsolete rows that were found in the datastore could not be removed, or nil.
func (s *Source) RepairErr() error {
	if err := s.repairErr.Load(); err != nil {
		return *err
	}
	return nil
}
