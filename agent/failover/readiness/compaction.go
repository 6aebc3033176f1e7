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
// mend that in the datastore of a kine that runs, so it reports it to the operator.

// compactionLimit is how long the mark may stay in place. kine and API servers compact every five minutes,
// and kine's first two rounds may find nothing to do.
const compactionLimit = 15 * time.Minute

// neverCompactedRevisions is how many of the newest revisions kine never compacts.
const neverCompactedRevisions = 1000

// isUncompacted reports whether kine's compaction mark is still where the last promotion put it when it raised the
// revisions (the Gap of the last fork), although there are enough newer revisions to compact.
func isUncompacted(p revlog.Position) bool {
	if len(p.Notes.Forks) == 0 {
		return false
	}
	lastFork := p.Notes.Forks[len(p.Notes.Forks)-1]
	return p.Compact == lastFork.Gap && p.Head > p.Compact+neverCompactedRevisions
}

// compactionWatch watches whether kine compacts the master's datastore.
type compactionWatch struct {
	uncompactedSince lease.Time // when it was first seen uncompacted; 0 = it is compacted
}

// observe records the datastore's position, and reports whether it has been uncompacted for compactionLimit. Then kine
// has to be restarted.
func (c *compactionWatch) observe(p revlog.Position, now lease.Time) bool {
	switch {
	case !isUncompacted(p):
		c.uncompactedSince = 0
	case c.uncompactedSince == 0:
		c.uncompactedSince = now
	}
	return c.uncompactedSince != 0 && now-c.uncompactedSince >= compactionLimit
}

// inspectCompaction returns an obstacle if the repair of this master's datastore has failed, or kine does not compact it.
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
	if !c.inspection.compaction.observe(p, c.cluster.Clock()) {
		return nil
	}
	unit := c.cluster.Config.Candidate.ControlPlane.Units[0]
	return []controlplane.Obstacle{{
		What: "kine has not compacted since the last takeover: its datastore grows until it is started again",
		Do:   fmt.Sprintf("`systemctl restart %s` once, when the API may be away for a moment", unit),
	}}
}
