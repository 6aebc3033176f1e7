package quorum

import (
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"time"
)

// A voter whose disk is read-only, or full beyond what room.go reserves, cannot store a vote or a term. Its agent keeps
// running all the same. It may be the only program on that host that still can, since with some kernels ext4 does not
// even read after an error. So raft waits for the disk, and the other voters treat this voter as absent.

// diskRetry is the time between two attempts to store the term. On a full disk each attempt wears the SD card a little.
const diskRetry = 10 * time.Second

// awaitDisk installs a handler that makes raft wait and retry whenever its term cannot be stored, instead of ending the
// agent. The handler logs the failure once, and ends raft's goroutine when closing is closed.
func (s *store) awaitDisk(log *slog.Logger, closing <-chan struct{}) {
	var lastRetry time.Time
	s.stable.(*ballot).awaitDisk = func(err error) {
		if time.Since(lastRetry) > 2*diskRetry { // otherwise this failure has been logged already
			log.Error("this voter gives no answer until its disk takes a write: free some space, or look at the card with `sudo relevo doctor`", "err", err)
		}
		select {
		case <-time.After(diskRetry):
		case <-closing:
			runtime.Goexit() // ends raft's goroutine alone; its deferred calls clean up
		}
		lastRetry = time.Now()
	}
}

// errDiskFailed is returned to raft instead of calling another server.
var errDiskFailed = errors.New("the disk of this node has failed, so it cannot be the arbiter")

// SetDiskFailed sets whether this node's disk has failed. While it has, the node neither acts as the arbiter nor stands
// for election. A leader whose disk hangs can commit nothing, but its heartbeats would keep the others from electing
// another leader. The node still confirms an arbiter and gives pledges, because neither needs the disk.
func (q *Quorum) SetDiskFailed(failed bool) {
	servers, _ := q.Servers() // none, if raft has stopped
	voters := slices.DeleteFunc(servers, func(s Server) bool { return !s.Voter })
	q.restrictions.diskFailed.Store(failed && len(voters) >= 3) // with fewer than 3 voters the others could not elect a leader
	q.notify()
}
