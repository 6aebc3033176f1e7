package mastership

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// A master asks to step down before its disk is full, because kine on a full disk can acknowledge writes that
// it did not store. The health condition DiskFull comes much earlier (5 % or 256 MiB) and gives a person time
// to clean up. This limit applies if nobody did, or if a program fills the card at full speed, which is tens of
// megabytes a second. The arbiter decides whether the master steps down: see stepDownReason in package lease.
const (
	spaceInterval = time.Second
	minFreeBytes  = 64 << 20
	minFreeShare  = 40 // the limit is 1/40 of the file system, if that is less than minFreeBytes
)

// diskSpace is what a master knows of the free space on the file system of its datastore.
type diskSpace struct {
	scarce         bool
	stepDownReason string // "" = there is enough space, or it is not known
}

// update records and reports whether the free space of a file system is scarce. Once it has been scarce, twice
// the limit must be free before it counts as enough again.
func (d *diskSpace) update(free, total uint64) bool {
	limit := min(minFreeBytes, total/minFreeShare)
	if d.scarce {
		limit *= 2
	}
	d.scarce = free < limit
	return d.scarce
}

// checkSpace requests a step-down if the file system of this master's datastore is nearly full. The arbiter learns
// of that with the next renewal.
func (s *Supervisor) checkSpace(ctx context.Context, space *diskSpace) {
	if s.cluster.Phase() != lease.Master {
		return
	}
	space.stepDownReason = ""
	if free, total, err := s.host.Data.FreeSpace(ctx); err == nil && space.update(free, total) {
		space.stepDownReason = fmt.Sprintf("the file system of its datastore has %d MB left of %d MB; "+
			"on a full one kine acknowledges what it does not store", free/1e6, total/1e6)
		s.requestStepDown(space.stepDownReason, s.cluster.Clock())
	}
}
