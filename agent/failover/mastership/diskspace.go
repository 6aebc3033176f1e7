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

// diskSpace is what a master knows of the room that its datastore has.
type diskSpace struct {
	scarce bool
	why    string // this host should not stay the master; "" = there is room, or it is not known
}

// isScarce notes and reports whether free of total bytes are too few. Once they were, twice as much must
// be free before there is room again.
func (d *diskSpace) isScarce(free, total uint64) bool {
	limit := min(minFreeBytes, total/minFreeShare)
	if d.scarce {
		limit *= 2
	}
	d.scarce = free < limit
	return d.scarce
}

// checkSpace looks at the file system of a master's datastore. The arbiter learns of a lack of room with
// the next renewal.
func (s *Supervisor) checkSpace(ctx context.Context, d *diskSpace) {
	if s.cluster.Phase() != lease.Master {
		return
	}
	d.why = ""
	if free, total, err := s.host.Data.FreeSpace(ctx); err == nil && d.isScarce(free, total) {
		d.why = fmt.Sprintf("the file system of its datastore has %d MB left of %d MB; on a full one kine acknowledges what it does not store", free/1e6, total/1e6)
		s.requestStepDown(d.why, s.cluster.Clock())
	}
}
