package quorum

import (
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"time"
)

// A voter whose disk is read-only, or full beyond what room.go reserves, cannot promise anything.
// Its agent goes on all the same: it may be
// the only program on that board that still runs, since with some kernels ext4 does not even read after an
// error. So raft waits for the disk, and the other voters take this one for absent.

// diskRetry is the time between two tries. On a full disk each wears the card a little.
const diskRetry = 10 * time.Second

// awaitDisk makes raft wait whenever its term cannot be stored, until closing is closed.
func (s *store) awaitDisk(log *slog.Logger, closing <-chan struct{}) {
	var last time.Time
	s.stable.(*ballot).await = func(err error) {
		if time.Since(last) > 2*diskRetry { // else it still is the same failure
			log.Error("this voter gives no answer until its disk takes a write: free some space, or look at the card with `sudo relevo doctor`", "err", err)
		}
		select {
		case <-time.After(diskRetry):
		case <-closing:
			runtime.Goexit() // ends raft's goroutine alone; its deferred calls clean up
		}
		last = time.Now()
	}
}

// errAbstains is returned to raft instead of calling another server.
var errAbstains = errors.New("the disk of this node has failed, so it cannot be the arbiter")

// SetDiskFailed makes this node leave the arbiter's duty to the others, or ends that. A leader whose disk hangs agrees on
// nothing more, but would go on sending heartbeats, and so keep them from electing another. The node still confirms
// an arbiter and pledges, which needs no disk.
func (q *Quorum) SetDiskFailed(failed bool) {
	servers, _ := q.Servers() // none, if raft has stopped
	voters := slices.DeleteFunc(servers, func(s Server) bool { return !s.Voter })
	q.gate.abstains.Store(failed && len(voters) >= 3) // fewer could elect nobody
	q.notify()
}
