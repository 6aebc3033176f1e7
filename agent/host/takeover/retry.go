package takeover

import (
	"context"
	"errors"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// overdueEvery is how often a step that is over its time asks whether another host could take over.
const overdueEvery = 10 * time.Second

// StartError means that the control plane did not come up as it should.
type StartError struct{ error }

func (e StartError) Unwrap() error { return e.error }

// insist carries out a step. One during which the control plane may run fails only for a host that would do
// better. Without one the control plane gets all the time that it needs: to stop it would help nobody.
func (t *Takeover) insist(ctx context.Context, s step) (StepRecord, error) {
	begin := time.Now()
	if s.rebuilds && t.RebuildTime != nil {
		var estimate wait.Query[time.Duration] // it asks the disk, which may hang
		s.limit = max(s.limit, estimate.Get(ctx, s.limit, func(context.Context) time.Duration { return t.RebuildTime() }))
	}
	for {
		last := time.Now()
		rec, err := t.runStep(ctx, s)
		rec.Took = time.Since(begin)
		switch {
		case errors.Is(err, ErrContinue) && ctx.Err() == nil:
			t.Log.Info("takeover step continues", "step", s.name, "why", err)
			continue
		case err == nil, offInsist, !s.running, ctx.Err() != nil, t.firstHung() != nil:
			return rec, err
		case errors.Is(err, ErrUnchecked):
			return unproven(rec, err), nil
		case errors.Is(err, ErrForeign) || t.Relief == nil || t.Relief(ctx, err):
			return rec, StartError{err}
		case s.name == "canary": // the API is ready, and standbys must be able to copy
			return unproven(rec, err), nil
		}
		s.limit = overdueEvery
		if !wait.For(ctx, overdueEvery-time.Since(last)) {
			return rec, err
		}
	}
}

func unproven(rec StepRecord, why error) StepRecord {
	rec.Err, rec.Did, rec.unproven = "", "serves without proof: "+why.Error(), why
	return rec
}

// Unproven returns why a promotion has ended without the proof that the API works; nil = it has that.
func Unproven(records []StepRecord) error {
	if len(records) == 0 {
		return nil
	}
	return records[len(records)-1].unproven
}
