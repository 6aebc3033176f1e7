package mastership

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// The API server renews a lease of its own every 10 s. A datastore without a new revision for longer is
// not in order, or its control plane is an unusual one: then this host tries whether the disk takes a
// write. It does so seldom, since each try wears the card.
const (
	silenceLimit = 20 * time.Second
	tryInterval  = 10 * time.Minute
	// hungDiskLimit is the time after which a disk that does not answer counts as one that refuses.
	// USB disks are reset after 30 s, and answer again or never.
	hungDiskLimit = 45 * time.Second
)

// silence tells since when the datastore of a master has had the same revision.
type silence struct {
	revision uint64
	since    lease.Time // 0 = the datastore was not read yet
	tried    lease.Time // when the disk was last tried; 0 = not in this silence
	err      error      // of that try
}

// diskHealth is what a master knows of the disk of its datastore.
type diskHealth struct {
	silence
	tookOver lease.Time   // when this host followed another master; 0 = this agent has not seen it
	asked    lease.Time   // when the last check began
	checking chan silence // receives its result; nil = no check is under way
}

// diskFailure returns why the disk of the datastore fails, or "". It is needed beside the host's health
// conditions: they do not always show a file system that went read-only after an error.
func (s *Supervisor) diskFailure(ctx context.Context, d *diskHealth, now lease.Time) string {
	// The check runs in a goroutine of its own, which may hang as long as the disk does.
	if d.checking == nil && now-d.asked >= silenceLimit/2 {
		d.asked, d.checking = now, make(chan silence, 1)
		go func(before silence, result chan<- silence) { result <- s.checkDisk(ctx, before) }(d.silence, d.checking)
	}
	if d.checking != nil {
		select {
		case d.silence = <-d.checking:
			d.checking = nil
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
	switch {
	case d.checking != nil && now-d.asked >= hungDiskLimit:
		return fmt.Sprintf("the disk of its datastore has not answered for %v", (now - d.asked).Round(time.Second))
	case d.err != nil:
		return fmt.Sprintf("its datastore has taken nothing for %v, and its disk refuses a write: %v", (now - d.since).Round(time.Second), d.err)
	}
	return ""
}

// checkDisk looks for a new revision in the datastore, and tries a write if there was none for long.
func (s *Supervisor) checkDisk(ctx context.Context, before silence) silence {
	now := s.cluster.Clock()
	revision, err := s.host.Data.OwnRevision(ctx)
	if before.since == 0 || err == nil && revision != before.revision {
		return silence{revision: revision, since: now}
	}
	after := before
	interval := tryInterval
	if before.err != nil {
		interval = silenceLimit
	}
	if now-before.since >= silenceLimit && (before.tried == 0 || now-before.tried >= interval) {
		done := s.monitor.Writing()
		after.err = s.host.Data.TryWrite(ctx)
		done(after.err)
		after.tried = now
	}
	return after
}
