package status

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/util/wait"
)

// checkBoardEvery is long, since the board changes at a reboot or when somebody works on it.
const checkBoardEvery = time.Hour

// checkBoard repeats those checks of `relevo doctor` that cost little. The status of all members shows what
// they find wrong.
func (r *Reporter) checkBoard(ctx context.Context) {
	if r.cluster.Simulated {
		return
	}
	c := r.cluster.Config
	for {
		var wrong []api.Finding
		for _, f := range detect.Board("/", c.Candidate != nil) {
			if f.Result == api.FindingWrong {
				wrong = append(wrong, f)
			}
		}
		r.boardFindings.Store(&wrong)
		if !wait.For(ctx, checkBoardEvery) {
			return
		}
	}
}
