package mastership

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// A master leaves while its datastore still has room: kine on a full disk was seen to acknowledge what
// it did not store. The condition DiskFull comes much earlier (5 % or 256 MiB) and gives a person time
// to clean up. This limit is for when nobody did, or when something fills a card at the tens of
// megabytes a second that it takes. Whether the master steps down is decided by the arbiter: see
// stepDownReason in package lease.
const (
	spaceInterval = time.Second
	minFreeBytes  = 64 << 20
	minFreeShare  = 40 // of a small file system, a fortieth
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
