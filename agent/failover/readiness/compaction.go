package readiness

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/revlog"
)

// The first release of relevo put the compaction mark on the newest revision when it raised the revisions.
// kine's own compactor never begins then, and the table grows until kine is started again. relevo cannot
// mend that in the datastore of a kine that runs, so it tells people.

// compactionLimit is how long the mark may stay in place. kine and API servers compact every five minutes,
// and kine's first two rounds may find nothing to do.
const compactionLimit = 15 * time.Minute

// retained is how many of the newest revisions kine never compacts.
const retained = 1000

// isUncompacted reports whether there was something to compact since the revisions were raised, and the mark
// is still where that put it.
func isUncompacted(p revlog.Position) bool {
	n := len(p.Notes.Forks)
	return n > 0 && p.Compact == p.Notes.Forks[n-1].Gap && p.Head > p.Compact+retained
}

// compaction watches whether kine compacts the master's datastore.
type compaction struct {
	since lease.Time // when it was first seen uncompacted; 0 = it is compacted
}

// stuck reports whether kine has to be started again. The caller gives it every new position.
func (c *compaction) stuck(p revlog.Position, now lease.Time) bool {
	switch {
	case !isUncompacted(p):
		c.since = 0
	case c.since == 0:
		c.since = now
	}
	return c.since != 0 && now-c.since >= compactionLimit
}

// inspectCompaction checks whether kine compacts the datastore of this master.
func (c *Checker) inspectCompaction(ctx context.Context) []controlplane.Obstacle {
	if err := c.host.Source.RepairErr(); err != nil {
		return []controlplane.Obstacle{{
			What: "deleted objects may return: " + err.Error(),
			Do:   "correct that, and relevo tries again within five minutes; or `sudo relevo switchover`",
		}}
	}
	p, err := c.host.Data.OwnPosition(ctx)
	if err != nil {
		c.log.Debug("whether kine compacts is not known", "err", err)
		return nil
	}
	if !c.inspected.compaction.stuck(p, c.cluster.Clock()) {
		return nil
	}
	return []controlplane.Obstacle{{What: "kine has not compacted since the last takeover: its datastore grows until it is started again",
		Do: fmt.Sprintf("`systemctl restart %s` once, when the API may be away for a moment", c.cluster.Config.Candidate.ControlPlane.Units[0])}}
}
