package poweroff

import (
	"context"
	"encoding/json"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/util/program"
)

// Steps returns the root steps by name.
func Steps(open step.Opener) map[string]step.Step {
	return map[string]step.Step{
		AskInhibitors: {Question: true, Limit: step.Query, Do: func(ctx context.Context, _ json.RawMessage, r *step.Report) (any, error) {
			return open(r, func(h *step.Host) (any, error) {
				holders, _ := h.Inhibitors(ctx) // without logind there are none
				return holders, nil
			})
		}},
		// It does not use open, which fails on a mistake in relevo.yaml.
		Off: {Urgent: true, Limit: step.Slow, Do: func(ctx context.Context, _ json.RawMessage, r *step.Report) (any, error) {
			h := step.Host{Report: r, Run: program.Run}
			return nil, h.PowerOff(ctx)
		}},
	}
}
