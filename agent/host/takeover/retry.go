package takeover

import (
	"context"
	"errors"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// overdueRetryInterval is how often an overdue step is retried, and checks whether another host could take over.
const overdueRetryInterval = 10 * time.Second

// StartError means that the control plane did not come up as it should.
type StartError struct{ error }

func (e StartError) Unwrap() error { return e.error }

// runStepWithRetries runs a step of a promotion, and decides what a failure means. ErrContinue repeats the step at
// once. Any other error is final unless mayRetry allows more, which it does only once the control plane may be running.
// Then:
//
//   - if relevo cannot check the API (ErrUnchecked), the step counts as passed, but as [Unproven];
//   - if the API serves the wrong datastore, or another host could take over, it fails with a StartError;
//   - otherwise stopping the only possible master would help nobody. The canary, the final test write, then counts as
//     passed but unproven, and any other step is retried every overdueRetryInterval.
func (t *Takeover) runStepWithRetries(ctx context.Context, s step) (StepRecord, error) {
	begin := time.Now()
	if s.rebuilds && t.RebuildTime != nil {
		var query wait.Query[time.Duration] // RebuildTime reads the disk, which may hang
		rebuildTime := query.Get(ctx, s.limit, func(context.Context) time.Duration { return t.RebuildTime() })
		s.limit = max(s.limit, rebuildTime)
	}
	for {
		attemptBegan := time.Now()
		rec, err := t.runStep(ctx, s)
		rec.Took = time.Since(begin)
		switch {
		case errors.Is(err, ErrContinue) && ctx.Err() == nil:
			t.Log.Info("takeover step continues", "step", s.name, "why", err)
			continue
		case err == nil, !t.mayRetry(ctx, s):
			return rec, err
		case errors.Is(err, ErrUnchecked):
			return markUnproven(rec, err), nil
		case errors.Is(err, ErrForeign) || t.HasSuccessor == nil || t.HasSuccessor(ctx, err):
			return rec, StartError{err}
		case s.name == "canary": // the API is ready: finish the promotion, so that standbys can replicate
			return markUnproven(rec, err), nil
		}
		s.limit = overdueRetryInterval
		if !wait.For(ctx, overdueRetryInterval-time.Since(attemptBegan)) {
			return rec, err
		}
	}
}

// mayRetry reports whether a failed step may be tried again: the control plane may be running during it, the
// promotion is not cancelled, and no abandoned step still runs.
func (t *Takeover) mayRetry(ctx context.Context, s step) bool {
	return !offInsist && s.controlPlaneRuns && ctx.Err() == nil && t.firstHung() == nil // only mutation tests set offInsist
}

// markUnproven turns the record of a failed step into a success, and notes why relevo could not confirm that the API
// works. The promotion goes on, and [Unproven] reports the reason.
func markUnproven(rec StepRecord, why error) StepRecord {
	rec.Err = ""
	rec.Did = "serves without proof: " + why.Error()
	rec.unproven = why
	return rec
}

// Unproven returns why the promotion with these records ended without confirming that the API works, for example
// because its final test write failed. It returns nil if that was confirmed.
func Unproven(records []StepRecord) error {
	if len(records) == 0 {
		return nil
	}
	return records[len(records)-1].unproven
}
