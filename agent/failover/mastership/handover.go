package mastership

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// handOverTimer measures how long this host, as the master, takes from the beginning of a planned stop until the
// term is given back. Only the goroutine of the controller uses it.
type handOverTimer struct {
	phase lease.Phase
	began time.Time
}

// enter is called with each phase of the lease. The measurement starts when the holder begins to stop, and ends
// when it has released its term; then enter returns the duration.
func (w *handOverTimer) enter(p lease.Phase) (took time.Duration, ended bool) {
	was := w.phase
	w.phase = p
	switch {
	case p == lease.Stopping && was != p:
		w.began = time.Now()
	case p == lease.Standby && was == lease.Releasing && !w.began.IsZero():
		took = time.Since(w.began)
		w.began = time.Time{}
		return took, true
	case p != lease.Stopping && p != lease.Releasing:
		w.began = time.Time{} // a later release may have no stop before it
	}
	return 0, false
}

// handOverFile, in the agent's data directory, holds the duration of the last planned hand-over.
const handOverFile = "handover"

// timeHandOver is called with each phase of this host's lease. At the end of a hand-over it keeps on disk how
// long that took.
func (s *Supervisor) timeHandOver(p lease.Phase) {
	if took, ended := s.handOverTimer.enter(p); ended {
		s.pendingWrites.handOver.Store(&took)
		wait.Wake(s.pendingWrites.due)
	}
}

func (s *Supervisor) saveHandOver(took time.Duration) {
	path := filepath.Join(s.cluster.Config.DataDir, handOverFile)
	if err := durable.Replace(path, []byte(took.String()+"\n"), 0o600); err != nil {
		s.log.Warn("how long the hand-over took is not kept", "took", took, "err", err)
	}
}

// LastHandOver returns how long this host's newest planned hand-over took, for `relevo doctor`.
func LastHandOver(dataDir string) (took time.Duration, known bool) {
	const maxSize = 64 // bytes; a longer file holds no duration
	b, err := os.ReadFile(filepath.Join(dataDir, handOverFile))
	if err != nil || len(b) > maxSize {
		return 0, false
	}
	took, err = time.ParseDuration(strings.TrimSpace(string(b)))
	return took, err == nil && took > 0
}
