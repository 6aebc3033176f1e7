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

// claimLimit limits the step that claims the virtual IP.
const claimLimit = 10 * time.Second

// step is one action of a takeover, with the rules for running it.
type step struct {
	name             string
	durable          bool // done once in a term, and recorded in the journal
	parallel         bool // runs in the background, see runSteps; never durable
	controlPlaneRuns bool // the control plane may run during it; see runStepWithRetries
	rebuilds         bool // the datastore may open or be compacted during it; see Config.RebuildTime
	limit            time.Duration
	do               stepFunc
	onDone           func() // called after success, before the journal is written
}

// stepFunc does the work of a step. It returns the text for [StepRecord.Did], which may be empty.
type stepFunc func(context.Context) (did string, err error)

// withoutDescription converts f to a stepFunc that returns no description of what it did.
func withoutDescription(f func(context.Context) error) stepFunc {
	return func(ctx context.Context) (string, error) { return "", f(ctx) }
}

// Promote makes this host the master of term. With serveOwn it serves the datastore that is at the control plane's path
// already, and otherwise it installs the replica there. The last step is the canary, a test write through the API.
// Promote returns the records of the steps even with an error.
func (t *Takeover) Promote(ctx context.Context, term uint64, serveOwn bool) ([]StepRecord, error) {
	canary := step{
		name:             "canary",
		controlPlaneRuns: true,
		limit:            t.StartTimeout,
		do:               withoutDescription(func(ctx context.Context) error { return t.API.Canary(ctx, term) }),
	}
	records, err := t.bringUp(ctx, term, serveOwn, canary)
	if err != nil {
		return records, err
	}
	t.Journal.Finished = true
	return records, t.saveJournal(ctx)
}

// Resume brings the control plane of term back into service, for a master that has completed its promotion and that
// relevo has not stopped since. It runs the steps of Promote except for the final test write: the virtual IP may have
// gone while the link was down, and a unit that crashed while there was no lease could not restart.
func (t *Takeover) Resume(ctx context.Context, term uint64) ([]StepRecord, error) {
	const serveOwn = true
	return t.bringUp(ctx, term, serveOwn)
}

// bringUp runs the steps of a promotion: it claims the virtual IP, puts the datastore in place, starts the control
// plane, waits for its API, and then runs finalSteps. serveOwn chooses the datastore that this host has served before
// over the replica. A backup that is planned for term (see PlanRestore) is preferred to both. Hung steps of an earlier
// attempt must end first.
func (t *Takeover) bringUp(ctx context.Context, term uint64, serveOwn bool, finalSteps ...step) ([]StepRecord, error) {
	if term < t.Journal.Term {
		return nil, fmt.Errorf("promote for term %d: this host has already seen term %d", term, t.Journal.Term)
	}
	idleCtx, cancel := context.WithTimeout(ctx, t.StartTimeout)
	err := t.AwaitIdle(idleCtx)
	cancel()
	var dataSteps []step
	var restored []StepRecord
	if err == nil {
		restored, err = t.beginRestore(ctx, term)
	}
	if err == nil {
		dataSteps, err = t.planDatastoreSteps(ctx, term, serveOwn && restored == nil)
	}
	if err != nil {
		return restored, fmt.Errorf("promotion for term %d: %w", term, err)
	}
	// The virtual IP comes first: the other services at that address need no datastore.
	steps := slices.Concat(t.addressSteps(term), dataSteps, t.startSteps(term), finalSteps)
	records, err := t.runSteps(ctx, steps)
	return append(restored, records...), err
}

// addressSteps returns the step that claims the virtual IP, or none if there is no virtual IP.
func (t *Takeover) addressSteps(term uint64) []step {
	if t.Address == nil {
		return nil
	}
	claim := func(ctx context.Context) error { return t.Address.Claim(ctx, term) }
	return []step{{name: "vip", limit: claimLimit, parallel: true, do: withoutDescription(claim)}}
}

// startSteps returns the steps that start the control plane and wait until its API is ready.
func (t *Takeover) startSteps(term uint64) []step {
	return []step{{
		name:             "units",
		controlPlaneRuns: true,
		rebuilds:         true,
		limit:            t.StartTimeout,
		do:               withoutDescription(func(ctx context.Context) error { return t.startUnits(ctx, term) }),
	}, {
		name:             "readyz",
		controlPlaneRuns: true,
		rebuilds:         true,
		limit:            t.StartTimeout,
		do:               withoutDescription(t.API.WaitReady),
	}}
}

// planDatastoreSteps chooses the datastore to serve in term, and begins that term in the journal. The choice is between
// this host's own datastore, which is at the control plane's path and which serveOwn asks for, and the replica. It
// returns the steps that install the replica or raise the revisions, or none if neither is needed.
func (t *Takeover) planDatastoreSteps(ctx context.Context, term uint64, serveOwn bool) ([]step, error) {
	journal := t.Journal
	var own OwnData
	var replicaTerm uint64
	var replicaErr error // matters only if the replica is needed
	err := t.runBounded(ctx, t.StartTimeout, "the look at the datastore", func(ctx context.Context) (err error) {
		if own, err = t.Data.DescribeOwn(ctx); err != nil {
			return fmt.Errorf("look at this host's own datastore: %w", err)
		}
		replicaTerm, replicaErr = t.Data.CopyTerm(ctx)
		return nil
	})
	if err != nil {
		return nil, err
	}
	t.reconcileJournal(own)
	halfPromoted := journal.isHalfPromoted(own)
	firstMaster := journal.isFirstMaster()
	// The own datastore is missing, and the replica is at least as new. Only a restore that was cut off after the
	// step "aside" leaves that state, so install the replica.
	if !own.Exists && !firstMaster && replicaTerm >= journal.OwnTerm {
		serveOwn = false
	}
	journal.beginTerm(term)
	switch {
	case journal.OwnTerm == term && !own.Exists && !firstMaster:
		// The control plane would create an empty datastore, and the standbys would replicate that.
		return nil, errors.New("the datastore that this host served is gone; check that its disk is mounted and its file system undamaged")
	case journal.OwnTerm == term: // the datastore is in place already, as after a restart of the agent
		return nil, nil
	case serveOwn && firstMaster:
		// No bump: no client has seen revisions of another master, and there may be no datastore yet.
		journal.setOwnTerm(term)
		return nil, t.saveJournal(ctx)
	case serveOwn, halfPromoted && own.InstalledBy == term: // the right data is in place, and only its revisions must jump
		return []step{t.bumpStep(term, journal.OwnTerm)}, nil
	case replicaErr != nil:
		return nil, fmt.Errorf("look at the replica: %w", replicaErr)
	case replicaTerm == 0 && halfPromoted: // an interrupted promotion has turned the only replica into the own datastore
		return []step{t.bumpStep(term, journal.OwnTerm)}, nil
	}
	return t.installSteps(term, replicaTerm), nil
}

// installSteps returns the steps that turn the replica, which holds the data of replicaTerm, into the datastore of term.
func (t *Takeover) installSteps(term, replicaTerm uint64) []step {
	verify := step{name: "verify", limit: t.StartTimeout, do: withoutDescription(t.Data.Verify)}
	setAside := step{
		name:    "aside",
		durable: true,
		limit:   t.StartTimeout,
		do:      withoutDescription(func(ctx context.Context) error { return t.Data.SetAside(ctx, term) }),
	}
	install := step{
		name:    "install",
		durable: true,
		limit:   t.StartTimeout,
		do:      func(ctx context.Context) (string, error) { return t.Data.Install(ctx, term) },
		onDone:  func() { t.Journal.setOwnTerm(replicaTerm) },
	}
	return []step{verify, setAside, install, t.bumpStep(term, replicaTerm)}
}

// bumpStep returns the step that makes the revisions jump ahead for term, in a datastore with the data of contentTerm.
// The jump avoids reusing revisions that clients may have seen from the old master.
func (t *Takeover) bumpStep(term, contentTerm uint64) step {
	return step{
		name:     "bump",
		durable:  true,
		rebuilds: true,
		limit:    t.StartTimeout,
		do:       withoutDescription(func(ctx context.Context) error { return t.Data.Bump(ctx, term, contentTerm) }),
		onDone:   func() { t.Journal.setOwnTerm(term) },
	}
}

// startUnits stops the units of a standby, prepares the datastore, allows the control plane's units to start, and
// starts them.
func (t *Takeover) startUnits(ctx context.Context, term uint64) error {
	if err := errors.Join(t.ControlPlane.LeaveStandby(ctx), ctx.Err()); err != nil {
		return err
	}
	running, err := t.ControlPlane.AnyActive(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(t.Data.BeforeStart(ctx, term, running), ctx.Err()); err != nil {
		return err
	}
	if t.OnInstalled != nil {
		t.OnInstalled(ctx)
	}
	if t.AllowStart != nil {
		if err := t.AllowStart(); err != nil {
			return err
		}
	}
	return t.ControlPlane.Start(ctx)
}

// runSteps carries out the steps in order, and skips the durable ones that the journal has already. A parallel step
// runs in the background. runSteps waits for it when another step fails, or after the first step during which the
// control plane runs.
func (t *Takeover) runSteps(ctx context.Context, steps []step) ([]StepRecord, error) {
	var records []StepRecord
	finish := func(s step, rec StepRecord, err error) error {
		records = append(records, rec)
		return t.finishStep(ctx, s, rec, err)
	}
	waitParallel := func() error { return nil }
	for _, s := range steps {
		if s.durable && t.Journal.hasCompleted(s.name) {
			continue
		}
		if err := ctx.Err(); err != nil { // the parallel step may succeed all the same
			err = fmt.Errorf("promotion for term %d cancelled before step %s: %w", t.Journal.Term, s.name, err)
			return records, errors.Join(err, waitParallel())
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
				return finish(s, rec, err)
			}
			continue
		}
		rec, err := t.runStepWithRetries(ctx, s)
		err = finish(s, rec, err)
		if err == nil && !s.controlPlaneRuns {
			continue
		}
		if err := errors.Join(err, waitParallel()); err != nil {
			return records, err
		}
		waitParallel = func() error { return nil }
	}
	return records, nil
}

// finishStep logs a step that has ended with err, and writes a successful durable step to the journal. It returns
// the error that ends the promotion, if any.
func (t *Takeover) finishStep(ctx context.Context, s step, rec StepRecord, err error) error {
	journal := t.Journal
	if s.onDone != nil && err == nil {
		s.onDone()
	}
	if s.durable && err == nil {
		journal.Steps = append(journal.Steps, rec)
		err = t.saveJournal(ctx)
	}
	took := rec.Took.Round(time.Millisecond)
	t.Log.Info("takeover step", "term", journal.Term, "step", s.name, "took", took, "did", rec.Did, "err", rec.Err)
	if err != nil {
		return fmt.Errorf("promotion for term %d, step %s: %w", journal.Term, s.name, err)
	}
	return nil
}

// saveJournal writes the journal to disk.
func (t *Takeover) saveJournal(ctx context.Context) error {
	b, err := json.Marshal(t.Journal)
	if err != nil {
		return err
	}
	return t.runBounded(ctx, t.StartTimeout, "writing the takeover journal", func(context.Context) error { return t.Journal.write(b) })
}

// runStep runs a step once, within its time limit, and returns its record.
func (t *Takeover) runStep(ctx context.Context, s step) (StepRecord, error) {
	begin := time.Now()
	did := ""
	description := fmt.Sprintf("step %s of the promotion for term %d", s.name, t.Journal.Term)
	err := t.runBounded(ctx, s.limit, description, func(ctx context.Context) error {
		text, err := s.do(ctx)
		if err == nil {
			did = text
		}
		return err
	})
	rec := StepRecord{Name: s.name, Parallel: s.parallel, Took: time.Since(begin)}
	if err != nil {
		rec.Err = err.Error()
	} else {
		rec.Did = did
	}
	return rec, err
}

// Summary returns how long a promotion took, and lists its steps: "vip 0.2s (in parallel), units 0.1s, readyz 2.4s".
func Summary(records []StepRecord) (total time.Duration, steps string) {
	var parts []string
	for _, r := range records {
		part := fmt.Sprintf("%s %v", r.Name, r.Took.Round(time.Millisecond))
		if r.Parallel {
			part += " (in parallel)"
		} else {
			total += r.Took
		}
		parts = append(parts, part)
	}
	return total.Round(time.Millisecond), strings.Join(parts, ", ")
}
