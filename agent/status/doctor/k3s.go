package doctor

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// checkK3sImages warns of image archives that delay each takeover.
func checkK3sImages(dataDir string) []api.Finding {
	if !k3s.ImportsAtEachStart(dataDir) {
		return nil
	}
	return []api.Finding{{
		Check:  "images of k3s",
		Result: api.FindingWarning,
		What:   "k3s imports the archives in " + k3s.ImagesDir(dataDir) + " at each start, which delays each takeover",
		Do:     "`sudo touch " + k3s.ImageCache(dataDir) + "` makes k3s skip those that it has imported",
	}}
}

// checkK3sStart checks whether this board can start a k3s server beside its present load.
func checkK3sStart(ctx context.Context, m *systemd.Manager, cfg *config.Config) api.Finding {
	cp := cfg.Candidate.ControlPlane
	s, err := m.State(ctx, cp.Units[0])
	if err != nil {
		return api.Finding{Check: "start of k3s", Result: api.FindingUnknown, What: err.Error(), Do: askSystemd}
	}
	available, err := health.MemoryAvailable()
	if err != nil {
		return api.Finding{Check: "start of k3s", Result: api.FindingUnknown, What: err.Error(), Do: "see with `free -m` whether 500 MB are available"}
	}
	return judgeK3sStart(config.ReadBoard("/", cfg.ChecksPath()), available, !s.Down(), cp.API.StartTimeout)
}

// judgeK3sStart compares what a start of k3s needs with what the board has. A running server has
// its memory already. The agent inside a server needs as much as the agent that a standby runs
// now.
func judgeK3sStart(b config.Board, available int64, runs bool, limit time.Duration) api.Finding {
	f := api.Finding{Check: "start of k3s", Result: api.FindingOK}
	clock := "an unknown clock rate"
	if b.MHz > 0 {
		clock = fmt.Sprintf("%d MHz", b.MHz)
	}
	f.What = fmt.Sprintf("needs %.0f s of one core at %d MHz, and %d MB; this host has %d cores at %s, and %d MB available", config.StartWork.Seconds(), config.StartClock, config.StartMemory>>20, b.Cores, clock, available>>20)
	if b.Ready > 0 {
		f.What += fmt.Sprintf("; the last rehearsal was ready in %.0f s", b.Ready.Seconds())
	}
	f.What += fmt.Sprintf("; after %v another host may take over", limit)
	if !runs && available < config.StartMemory {
		f.Result = api.FindingWarning
		f.Do = "run fewer pods on this host, or let one with more memory take over (candidate.priority): the kernel ends processes when memory is short"
	}
	return f
}
