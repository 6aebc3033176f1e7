package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// The API server renews a lease of its own every 10 s. A datastore without a new revision for longer is
// not in order, or its control plane is an unusual one: then this host tries whether the disk takes a
// write. It does so seldom, since each try wears the card.
const (
	silenceLimit = 20 * time.Second
	tryInterval  = 10 * time.Minute
	// provePatience is how long a change of the confirmers waits for a probe. The gate asks again meanwhile.
	provePatience = 200 * time.Millisecond
)

// silence tells since when the datastore of a master has had the same revision.
type silence struct {
	query    wait.Query[uint64]
	revision uint64
	readAt   lease.Time
	tryAt    lease.Time // when the disk is tried, unless the revision changes
}

// checkSilence looks for a new revision in the datastore, and has a write tried if there was none for long.
func (s *Supervisor) checkSilence(ctx context.Context, quiet *silence) {
	now := s.cluster.Clock()
	if now-quiet.readAt < silenceLimit/2 {
		return
	}
	revision := quiet.query.Get(ctx, time.Second, func(ctx context.Context) uint64 {
		revision, _ := s.host.Data.OwnRevision(ctx) // a datastore that cannot be read counts as silent
		return revision
	})
	switch {
	case quiet.readAt == 0, revision != 0 && revision != quiet.revision:
		s.wroteAfter.Store(int64(quiet.readAt))
		quiet.revision = revision
		quiet.tryAt = now + silenceLimit
	case now >= quiet.tryAt:
		s.disks.SuspectDatastore()
		quiet.tryAt = now + tryInterval
	}
	quiet.readAt = now
}

// writesStalledFor returns for how long the disk has kept this master from writing, or 0. The datastore may lie on another
// disk than the one that fails, and then goes on.
func (s *Supervisor) writesStalledFor() time.Duration {
	since, stalled := s.disks.StalledSince()
	if met := s.host.Source.MetDamage(); met != nil && !stalled { // what cannot be read back is as good as unwritten
		since = s.cluster.Clock() - time.Since(met.Since)
	} else if !stalled {
		return 0
	}
	return s.cluster.Clock() - max(since, lease.Time(s.wroteAfter.Load()))
}

// emptying is a request of the gate for an empty set of confirmers.
type emptying struct {
	setID   uint64
	askedAt lease.Time // for the first time
}

// isUnproven reports whether a set is empty, and this host's own disk or a damaged datastore may be the reason (D4).
func (s *Supervisor) isUnproven(ctx context.Context, set lease.Confirmers) bool {
	if len(set.Members) > 0 {
		return false
	}
	if s.host.Source.MetDamage() != nil {
		return true
	}
	request := s.emptying.Load()
	if request == nil || request.setID != set.ID {
		request = &emptying{set.ID, s.cluster.Clock()}
		s.emptying.Store(request)
	}
	return !s.disks.SoundSince(ctx, request.askedAt, provePatience)
}

// observeDisk tells the holder's machine when the disk fails or recovers.
func (c *controller) observeDisk(ctx context.Context, now lease.Time) {
	failed := c.disks.DiskFailure() != nil
	if failed != c.diskFailed {
		c.diskFailed = failed
		c.stepHolder(ctx, now, lease.Disk{Failed: failed})
	}
}

// keepsFence reports whether the API's ports stay silent although its units have stopped. No program starts from a
// dead disk, so a unit may have ended without its ExecStopPost=, and left containers behind.
func (c *controller) keepsFence() bool {
	failure := c.disks.DiskFailure()
	return failure != nil && failure.Pods
}
