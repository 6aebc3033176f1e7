package takeover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

type step struct {
	name     string
	durable  bool // done once in a term, and noted in the journal
	parallel bool // runs beside the next steps, up to the first in which the control plane runs; never durable
	running  bool // the control plane may run during it; see insist
	rebuilds bool // the datastore may open or be compacted during it; see Config.RebuildTime
	limit    time.Duration
	do       func(context.Context) (did string, err error) // did: see StepRecord
	onDone   func()                                        // called after success, before the note
}

// silent adapts a function that has nothing to add to the step's name.
func silent(f func(context.Context) error) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) { return "", f(ctx) }
}

// Promote makes this host the master of term. own means that the datastore at the control
// plane's own path is the one to serve. The records of the steps are returned with an error, too.
func (t *Takeover) Promote(ctx context.Context, term uint64, own bool) ([]StepRecord, error) {
	canary := step{name: "canary", running: true, limit: t.StartTimeout, do: silent(func(ctx context.Context) error { return t.API.Canary(ctx, term) })}
	records, err := t.bringUp(ctx, term, own, canary)
	if err != nil {
		return records, err
	}
	t.Journal.Finished = true
	return records, t.save(ctx)
}

// Resume is Promote for a control plane that has passed the canary in term, and that relevo has not stopped since. It
// writes nothing. The other steps remain: without a link the address may have gone, and without a lease a unit
// that crashed could not restart.
func (t *Takeover) Resume(ctx context.Context, term uint64) ([]StepRecord, error) {
	return t.bringUp(ctx, term, true)
}

// bringUp carries out the steps until the API is ready, and then more.
func (t *Takeover) bringUp(ctx context.Context, term uint64, own bool, more ...step) ([]StepRecord, error) {
	j := t.Journal
	if term < j.Term {
		return nil, fmt.Errorf("promote for term %d: this host has already seen term %d", term, j.Term)
	}
	wait, cancel := context.WithTimeout(ctx, t.StartTimeout)
	err := t.Idle(wait)
	cancel()
	var steps []step
	var restored []StepRecord
	if err == nil {
		restored, err = t.beginRestore(ctx, term)
	}
	if err == nil {
		steps, err = t.restoreSteps(ctx, term, own && restored == nil)
	}
	if err != nil {
		return restored, fmt.Errorf("promotion for term %d: %w", term, err)
	}
	if t.Address != nil {
		// The claim comes first: the other services at the address need no datastore.
		steps = slices.Insert(steps, 0, step{name: "vip", limit: 10 * time.Second, parallel: true,
			do: silent(func(ctx context.Context) error { return t.Address.Claim(ctx, term) })})
	}
	steps = append(steps,
		step{name: "units", running: true, rebuilds: true, limit: t.StartTimeout, do: silent(func(ctx context.Context) error { return t.startUnits(ctx, term) })},
		step{name: "readyz", running: true, rebuilds: true, limit: t.StartTimeout, do: silent(t.API.WaitReady)})
	records, err := t.run(ctx, append(steps, more...))
	return append(restored, records...), err
}

// restoreSteps returns the steps that bring the datastore to serve to the control plane's own
// path. It returns none if that datastore is there already.
func (t *Takeover) restoreSteps(ctx context.Context, term uint64, own bool) ([]step, error) {
	j := t.Journal
	var present OwnData
	var copyTerm uint64
	var copyErr error
	err := t.runBounded(ctx, t.StartTimeout, "the look at the datastore", func(ctx context.Context) (err error) {
		if present, err = t.Data.Own(ctx); err != nil {
			return fmt.Errorf("look at this host's own datastore: %w", err)
		}
		copyTerm, copyErr = t.Data.CopyTerm(ctx)
		return nil
	})
	if err != nil {
		return nil, err
	}
	t.recover(present)
	// The promotion that installed this datastore was cut off.
	cut := present.InstalledBy > j.OwnTerm || present.InstalledBy != 0 && present.InstalledBy == j.Term && !j.Finished
	// This host is the first master, even if it never came to serve. Nobody has seen revisions of
	// another one, and there may be no datastore yet in which they could jump.
	first := j.OwnTerm == 0 || j.OwnTerm == j.Term && !j.Finished && len(j.Steps) == 0
	// A restore was cut off when the datastore was aside. No other copy is as new as the own datastore.
	if !present.Exists && !first && copyTerm >= j.OwnTerm {
		own = false
	}
	if j.Term != term {
		j.Term, j.Steps, j.Finished = term, nil, false
	}
	bump := func(from uint64) step {
		return step{name: "bump", durable: true, rebuilds: true, limit: t.StartTimeout, do: silent(func(ctx context.Context) error { return t.Data.Bump(ctx, term, from) }),
			onDone: func() { j.setOwn(term) }}
	}
	switch {
	case j.OwnTerm == term && !present.Exists && !first:
		// The control plane would create an empty datastore, and the standbys would copy that.
		return nil, errors.New("the datastore that this host served is gone; check that its disk is mounted and its file system undamaged")
	case j.OwnTerm == term:
		return nil, nil
	case own && first:
		j.setOwn(term)
		return nil, t.save(ctx)
	case own, cut && present.InstalledBy == term:
		return []step{bump(j.OwnTerm)}, nil
	}
	if copyErr != nil {
		return nil, fmt.Errorf("look at the replica: %w", copyErr)
	}
	if copyTerm == 0 && cut { // without a copy, the half-promoted datastore is the best that there is
		return []step{bump(j.OwnTerm)}, nil
	}
	return []step{
		{name: "verify", limit: t.StartTimeout, do: silent(t.Data.Verify)},
		{name: "aside", durable: true, limit: t.StartTimeout, do: silent(func(ctx context.Context) error { return t.Data.Aside(ctx, term) })},
		{name: "install", durable: true, limit: t.StartTimeout, do: func(ctx context.Context) (string, error) { return t.Data.Install(ctx, term) },
			onDone: func() { j.setOwn(copyTerm) }},
		bump(copyTerm),
	}, nil
}

// startUnits starts the control plane on the datastore at its own path.
func (t *Takeover) startUnits(ctx context.Context, term uint64) error {
	if err := errors.Join(t.ControlPlane.LeaveStandby(ctx), ctx.Err()); err != nil {
		return err
	}
	runs, err := t.ControlPlane.AnyActive(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(t.Data.Begin(ctx, term, runs), ctx.Err()); err != nil {
		return err
	}
	return t.ControlPlane.Start(ctx)
}

// run carries out the steps in order, except for those that the journal has already.
func (t *Takeover) run(ctx context.Context, steps []step) ([]StepRecord, error) {
	j := t.Journal
	var records []StepRecord
	note := func(s step, rec StepRecord, err error) error {
		records = append(records, rec)
		if s.onDone != nil && err == nil {
			s.onDone()
		}
		if s.durable && err == nil {
			j.Steps = append(j.Steps, rec)
			err = t.save(ctx)
		}
		t.Log.Info("takeover step", "term", j.Term, "step", s.name, "took", rec.Took.Round(time.Millisecond), "did", rec.Did, "err", rec.Err)
		if err != nil {
			return fmt.Errorf("promotion for term %d, step %s: %w", j.Term, s.name, err)
		}
		return nil
	}
	waitParallel := func() error { return nil }
	for _, s := range steps {
		if s.durable && j.done(s.name) {
			continue
		}
		if err := ctx.Err(); err != nil { // the parallel step may succeed all the same
			return records, errors.Join(fmt.Errorf("promotion for term %d cancelled before step %s: %w", j.Term, s.name, err), waitParallel())
		}
		if s.parallel {
			done := make(chan error, 1)
			var rec StepRecord
			go func() {
				var err error
				rec, err = t.runStep(ctx, s)
				done <- err
			}()
			waitParallel = func() error {
				err := <-done
				return note(s, rec, err)
			}
			continue
		}
		rec, err := t.insist(ctx, s)
		if err = note(s, rec, err); err == nil && !s.running {
			continue
		}
		if err := errors.Join(err, waitParallel()); err != nil {
			return records, err
		}
		waitParallel = func() error { return nil }
	}
	return records, nil
}

// save writes the journal to disk.
func (t *Takeover) save(ctx context.Context) error {
	b, err := json.Marshal(t.Journal)
	if err != nil {
		return err
	}
	return t.runBounded(ctx, t.StartTimeout, "writing the takeover journal", func(context.Context) error { return t.Journal.write(b) })
}

func (t *Takeover) runStep(ctx context.Context, s step) (StepRecord, error) {
	begin := time.Now()
	did := ""
	err := t.runBounded(ctx, s.limit, fmt.Sprintf("step %s of the promotion for term %d", s.name, t.Journal.Term), func(ctx context.Context) error {
		text, err := s.do(ctx)
		if err == nil {
			did = text
		}
		return err
	})
	rec := StepRecord{Name: s.name, Beside: s.parallel, Took: time.Since(begin)}
	if err != nil {
		rec.Err = err.Error()
	} else {
		rec.Did = did
	}
	return rec, err
}

// PromotedIn begins a [Summary]. The history keeps that as text, and is searched for it, also by other releases.
const PromotedIn = "promoted in "

// Summary describes the steps of a promotion: "promoted in 2.5s: vip 0.2s (in parallel), units 0.1s, readyz 2.4s".
func Summary(records []StepRecord) string {
	var total time.Duration
	var parts []string
	for _, r := range records {
		part := fmt.Sprintf("%s %v", r.Name, r.Took.Round(time.Millisecond))
		if r.Beside {
			part += " (in parallel)"
		} else {
			total += r.Took
		}
		parts = append(parts, part)
	}
	return fmt.Sprintf(PromotedIn+"%v: %s", total.Round(time.Millisecond), strings.Join(parts, ", "))
}
