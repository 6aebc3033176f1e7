package replica

import (
	"context"
	"errors"
	"sync"
	"time"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/util/wait"
)

// startRepair removes what an earlier release has left below kine's compaction mark; see [kine.Reader.Repair]. A jump
// does that too, but a master may run for months without one.
func (s *Source) startRepair(ctx context.Context, r *kine.Reader) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { s.repair(ctx, r) })
	return func() {
		cancel()
		wg.Wait()
	}
}

func (s *Source) repair(ctx context.Context, r *kine.Reader) {
	defer s.repairErr.Store(nil)
	retry := wait.Backoff{First: 5 * s.cfg.beat, Longest: 5 * time.Minute}
	for {
		for s.damaged.Load() { // its indexes may lie about what is obsolete
			if !wait.For(ctx, retry.Next()) {
				return
			}
		}
		deleted, err := r.Repair(ctx)
		if deleted > 0 {
			s.repairs.Add(1)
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

// RepairErr returns why obsolete rows that were found in the datastore are still there; nil = nothing has failed.
func (s *Source) RepairErr() error {
	if err := s.repairErr.Load(); err != nil {
		return *err
	}
	return nil
}
