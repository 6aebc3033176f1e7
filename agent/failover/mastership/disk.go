package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// The API server renews a Kubernetes Lease every 10 s, so a healthy datastore normally gets new revisions all the time.
// After idleDatastoreLimit without one, this host tests whether the disk accepts a write. Test writes are rare, since
// each wears the SD card.
const (
	idleDatastoreLimit = 20 * time.Second
	testWriteInterval  = 10 * time.Minute
	// diskProbeTimeout is how long a change of the confirmers waits for a probe. The gate asks again meanwhile.
	diskProbeTimeout = 200 * time.Millisecond
)

// datastoreActivity tracks when the revision of a master's datastore last changed.
type datastoreActivity struct {
	query       wait.Query[uint64]
	revision    uint64
	readAt      lease.Time // when the revision was read last; 0 = never
	testWriteAt lease.Time // when the disk gets a test write, unless the revision changes
}

// checkDatastoreActivity reads the datastore's revision, and asks for a test write to its disk if the revision has not
// changed for idleDatastoreLimit.
func (s *Supervisor) checkDatastoreActivity(ctx context.Context, activity *datastoreActivity) {
	now := s.cluster.Clock()
	if now-activity.readAt < idleDatastoreLimit/2 {
		return
	}
	revision := activity.query.Get(ctx, time.Second, func(ctx context.Context) uint64 {
		revision, _ := s.host.Data.OwnRevision(ctx) // an error yields 0, which counts as no new revision
		return revision
	})
	switch {
	case activity.readAt == 0, revision != 0 && revision != activity.revision:
		s.wroteAfter.Store(int64(activity.readAt))
		activity.revision = revision
		activity.testWriteAt = now + idleDatastoreLimit
	case now >= activity.testWriteAt:
		s.disks.SuspectDatastore()
		activity.testWriteAt = now + testWriteInterval
	}
	activity.readAt = now
}

// writesStalledFor returns for how long a stalled disk or a damaged datastore has kept this master from writing, or 0.
// It counts from the last known write at the earliest, because the datastore may be on another disk that still works.
func (s *Supervisor) writesStalledFor() time.Duration {
	since, stalled := s.disks.StalledSince()
	damage := s.host.Source.RecentDamage()
	if !stalled {
		if damage == nil {
			return 0
		}
		since = s.cluster.Clock() - time.Since(damage.Since) // writes that standbys cannot read count as stalled
	}
	return s.cluster.Clock() - max(since, lease.Time(s.wroteAfter.Load()))
}

// emptySetRequest is a request of the gate for an empty set of confirmers.
type emptySetRequest struct {
	setID   uint64
	askedAt lease.Time // when the gate first asked for this set
}

// isUnproven reports whether the requested set of confirmers is empty while this host's own disk or a damaged
// datastore may be the reason (D4). The disk is ruled out once it passes a probe after the first request for that set.
func (s *Supervisor) isUnproven(ctx context.Context, set lease.Confirmers) bool {
	if len(set.Members) > 0 {
		return false
	}
	if s.host.Source.RecentDamage() != nil {
		return true
	}
	request := s.emptySetRequest.Load()
	if request == nil || request.setID != set.ID {
		request = &emptySetRequest{set.ID, s.cluster.Clock()}
		s.emptySetRequest.Store(request)
	}
	return !s.disks.SoundSince(ctx, request.askedAt, diskProbeTimeout)
}

// observeDisk reports to the holder's state machine when the disk fails or recovers.
func (c *controller) observeDisk(ctx context.Context, now lease.Time) {
	failed := c.disks.DiskFailure() != nil
	if failed != c.diskFailed {
		c.diskFailed = failed
		c.stepHolder(ctx, now, lease.Disk{Failed: failed})
	}
}

// keepsFence reports whether the kernel fence must stay after the units have stopped, because the kubelet's disk has
// failed. No program starts from a dead disk, so a unit may have skipped its ExecStopPost=, and left containers behind.
func (c *controller) keepsFence() bool {
	failure := c.disks.DiskFailure()
	return failure != nil && failure.Pods
}
