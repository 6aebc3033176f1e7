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

// stopwatch measures how long this host, as the master, takes from the beginning of a planned stop until the
// term is given back. Only the goroutine of the controller uses it.
type stopwatch struct {
	phase lease.Phase
	began time.Time
}

// enter starts or ends a measurement when the lease enters phase p.
func (w *stopwatch) enter(p lease.Phase) (took time.Duration, ended bool) {
	was := w.phase
	w.phase = p
	switch {
	case p == lease.Stopping && was != p:
		w.began = time.Now()
	case p == lease.Standby && was == lease.Releasing && !w.began.IsZero():
		return time.Since(w.began), true
	}
	return 0, false
}

// durationFile lies in the agent's data directory.
const durationFile = "handover"

// timeHandOver is called with each phase of this host's lease. At the end of a hand-over it keeps on disk how
// long that took.
func (s *Supervisor) timeHandOver(p lease.Phase) {
	if took, ended := s.handOver.enter(p); ended {
		s.notes.handOver.Store(&took)
		wait.Wake(s.notes.due)
	}
}

func (s *Supervisor) saveHandOver(took time.Duration) {
	if err := durable.Replace(filepath.Join(s.cluster.Config.DataDir, durationFile), []byte(took.String()+"\n"), 0o600); err != nil {
		s.log.Warn("how long the hand-over took is not kept", "took", took, "err", err)
	}
}

// LastHandOver returns how long this host's newest planned hand-over took, for `relevo doctor`.
func LastHandOver(dataDir string) (took time.Duration, known bool) {
	b, err := os.ReadFile(filepath.Join(dataDir, durationFile))
	if err != nil || len(b) > 64 {
		return 0, false
	}
	took, err = time.ParseDuration(strings.TrimSpace(string(b)))
	return took, err == nil && took > 0
}
