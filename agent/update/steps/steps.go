// Package steps has the root steps of `relevo update`, `reboot` and `upgrade k3s`.
//
// Every step is idempotent: the leader sends it again after a reboot or a power cut.
package steps

import (
	"context"
	"encoding/json"
	"time"

	deploysteps "relevo.dev/relevo/agent/deploy/steps"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/update/plan"
)

// List returns the steps by name.
func List(open step.Opener) map[string]step.Step {
	inTurn := func(limit time.Duration, do func(*task, context.Context) error) step.Step {
		return define(open, limit, false, func(t *task, ctx context.Context) (any, error) { return nil, t.recordFailure(ctx, do(t, ctx)) })
	}
	return map[string]step.Step{
		plan.AskFacts: define(open, step.Query, true, func(t *task, ctx context.Context) (any, error) { return t.updateFacts(ctx) }),
		plan.Backup:   define(open, step.Transfer, true, func(t *task, ctx context.Context) (any, error) { return nil, t.backUp(ctx) }),
		plan.Rehearse: define(open, step.Slow, false, func(t *task, ctx context.Context) (any, error) { return nil, t.rehearseK3s(ctx) }),

		plan.Fetch:   inTurn(step.Transfer, (*task).fetchPackages),
		plan.Install: inTurn(step.Transfer, (*task).installPackages),
		plan.Reboot:  inTurn(step.Transfer, (*task).reboot),
		plan.Renew:   inTurn(2*step.Slow, (*task).renew),
		plan.Check:   inTurn(2*step.Slow, (*task).checkTurn),
		plan.Replace: inTurn(2*step.Slow, (*task).replaceK3s),
		plan.Restart: inTurn(step.Slow, (*task).restartK3s),
	}
}

// task is one run of a step.
type task struct {
	deploysteps.K3s
	plan.Args
}

func define(open step.Opener, limit time.Duration, readOnly bool, do func(*task, context.Context) (any, error)) step.Step {
	return step.Step{Question: readOnly, Limit: limit, Do: func(ctx context.Context, raw json.RawMessage, r *step.Report) (any, error) {
		var args plan.Args
		if err := step.Decode(raw, &args); err != nil {
			return nil, err
		}
		return open(r, func(h *step.Host) (any, error) { return do(&task{deploysteps.K3s{Host: h}, args}, ctx) })
	}}
}
