package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// copyTo makes sure that the newest copy at a place equals the data on the primary, and transfers nothing if the two
// are known to be equal. It first retires any stale data on the receiving host. Afterwards it updates the record in
// memory, including the mark for data that has shrunk suspiciously, and schedules the next copy.
func (t *Task) copyTo(ctx context.Context, to plan.Place) error {
	record := t.Record
	if diskFailed(t.Hosts, to.Host) {
		return fmt.Errorf("%s cannot take copies: %w", to.Host, errDiskFailed)
	}
	if !t.Hosts.Alive(to.Host) {
		return fmt.Errorf("%s, which gets its copies, %w", to.Host, errNoAnswer)
	}
	t.updateState(func(state *workerState) {
		// The target is usable again. Clear these errors now, or the status would show them until the copy ends.
		if errors.Is(state.copyErr, errNoAnswer) || errors.Is(state.copyErr, errDiskFailed) {
			state.copyErr = nil
		}
	})
	if err := t.retireStaleData(ctx, to.Host); err != nil {
		return err
	}
	began := time.Now()
	equalAt := t.Hosts.Now().UTC()
	source, target, err := t.prepareCopy(ctx, to, equalAt)
	if err != nil {
		return err
	}

	newest := target.Newest
	decision := plan.DecideCopy(record, source, target)
	t.updateState(func(state *workerState) { state.noRoomToStage = decision.NoRoomToStage })
	if decision.Transfer {
		newest, err = t.transfer(ctx, to, source)
		if err != nil {
			return err
		}
		equalAt = newest.At
		// If the data has lost most of its content since the previous copy, name that copy in record.Shrunk, for a
		// restore. Skip a copy that an older release has made (Serial 0): it does not tell whether it was empty.
		if previous := record.Copy; previous != nil && previous.Serial != 0 && previous.Shrunk(*newest) {
			t.noteShrunk(to, target, equalAt)
		}
	}

	if record.Shrunk != nil && (t.acceptsEmpty() || equalAt.Sub(record.Shrunk.At) > steps.History) {
		record.Shrunk = nil // The owner has accepted it, or the copy from before has expired.
	}
	if record.SettlesDispute() {
		record.Dispute = nil
	}
	// A copy on the primary itself, as for a backup, would be lost with that host, so the record does not count it.
	if to.Host != record.Primary.Host {
		t.noteCopy(plan.Copy{Place: to, Copy: *newest}, equalAt)
		t.notePace(began, decision.Transfer && newest.FullRead != "")
		t.worker.mayVerify = record.Work == nil
	}
	return nil
}

// prepareCopy gathers the facts that decide whether a transfer is needed: the checksum and size of the data on the
// primary (source), and the newest copy on the receiving host (target). It fails if the data is missing or was emptied,
// because copying it would displace a good copy, and stores that error in the worker's state.
func (t *Task) prepareCopy(ctx context.Context, to plan.Place, now time.Time) (source, target steps.Facts, err error) {
	source, err = t.inspect(ctx, t.Record.Primary, steps.Args{MeasureData: true, Claims: t.ClaimDirectories(plan.Claim.FullyProtected)})
	if err != nil {
		return source, target, err
	}
	t.updateState(func(state *workerState) {
		state.deadMountOn = ""
		if source.DeadMount {
			state.deadMountOn = t.Record.Primary.Host
		}
	})
	verify := steps.Args{VerifyNewestCopy: true}
	if t.Record.StandsBy() {
		// Describe the live data to the target. If the target's copy still equals
		// that data, the target caches the time, from which a new master learns how recent the copy is.
		verify.Copy = &steps.Copy{At: now, Sum: source.Sum, MountID: source.MountID}
	}
	target, err = t.inspect(ctx, to, verify)
	if err != nil {
		return source, target, err
	}
	if err := t.checkSource(source, target); err != nil {
		t.updateState(func(state *workerState) {
			state.copyErr = err
			state.missingClaims = source.MissingClaims
		})
		// All directories exist, so the error means that the data was emptied. Note the last good copy in the record
		// now: once the pods write new files, checkSource will pass again.
		if source.HasData && len(source.MissingClaims) == 0 && !errors.Is(err, errNoClaimYet) {
			t.noteShrunk(to, target, now)
		}
		return source, target, err
	}
	return source, target, nil
}

// transfer sends the data from the primary to a place, and returns the resulting copy. The steps Give (on the primary)
// and Take (on the receiver) run in parallel, and pause the pods for their last pass. The step Keep then commits the
// result as the receiver's newest copy. source has the primary's facts about the data.
func (t *Task) transfer(ctx context.Context, to plan.Place, source steps.Facts) (*steps.Copy, error) {
	record := t.Record
	pods, err := t.podUIDs(ctx)
	if err != nil {
		return nil, err
	}
	templates, err := t.workload.Templates(kube.WithView(ctx), record) // They only limit the pause.
	if err != nil {
		return nil, err
	}
	copied := new(steps.Copy) // filled in by the sender
	ticket := jobs.NewID()    // tells the three steps that they belong to one transfer
	source.Copies = nil       // The receiver does not need the list.
	disputed := record.Dispute.NumberOn(to.Host)
	send := func(ctx context.Context) error {
		args := steps.Args{Ticket: ticket, Pods: pods, PauseLimit: templates.PauseLimit(), Trace: record.WantsTrace()}
		args.Recheck = record.FilesToRecheck()
		err := t.RunOnHost(ctx, record.Primary, steps.Give, args, copied)
		copied.At = t.Hosts.Now().UTC().Add(-copied.Pause) // The copy shows the data as of the start of the pause.
		return err
	}
	receive := func(ctx context.Context) error {
		return t.RunOnHost(ctx, to, steps.Take, steps.Args{Ticket: ticket, From: record.Primary.Host, Source: source, Disputed: disputed}, nil)
	}
	if err := runBothEnds(ctx, send, receive); err != nil {
		return nil, err
	}
	if diskFailed(t.Hosts, record.Primary.Host) { // What it has sent must not displace the last good copy.
		return nil, fmt.Errorf("%s: %w", record.Primary.Host, errDiskFailed)
	}

	t.updateState(func(state *workerState) { state.copies.traced = copied.Traced }) // The first Keep can take long.

	// Both ends have succeeded, so the receiver may keep the copy.
	// It is labelled with the record's revision (Epoch and Serial), and the version that has written the data.
	copied.Epoch = t.stored.stamp.Epoch
	copied.Serial = t.stored.stamp.Serial
	copied.Version = record.Release.Info.Version
	// A host that stands by gets copies so often that most are thinned out later.
	copied.Transient = record.StandsBy() && !record.CopiesForWork()
	// Staging prepares a duplicate of the copy, which can become the live data at once.
	commitArgs := steps.Args{
		Ticket:           ticket,
		Copy:             copied,
		Disputed:         disputed,
		PreviousDamaged:  disputed != 0 && record.SettlesDispute(),
		StageForMove:     record.CopiesForWork() && record.Work.Verb == api.VerbAppMove,
		StageForFailover: record.StandsBy() && to.Host != record.Primary.Host,
		KeepPrevious:     record.Copy != nil && ((record.DeletedSince(record.Copy.At) && !offEarlierCopy) || record.EmptiedSince(record.Copy.At)),
	}
	if !offEarlierCopy {
		commitArgs.Until = record.EarlierUntil()
	}
	if commitArgs.StageForFailover {
		// Ignore interruptions of the worker: after unfinished staging, a failover would have to compare all data.
		ctx = t.controller.ctx
	}
	return copied, t.RunOnHost(ctx, to, steps.Keep, commitArgs, nil)
}

// rollBackData undoes what a failed update has written: it overwrites the data on the primary with the newest copy on
// the work's target, which was made before the update. The root step Give sends that copy, and Back receives it.
// Failures are retried, since the workload cannot run until its data is back.
func (t *Task) rollBackData(ctx context.Context) error {
	from := t.Record.Work.Target
	return t.Retry(ctx, StopLimit, func(ctx context.Context) error {
		facts, err := t.inspect(ctx, from, steps.Args{})
		if err != nil {
			return err
		}
		ticket := jobs.NewID()
		send := func(ctx context.Context) error {
			return t.RunOnHost(ctx, from, steps.Give, steps.Args{Ticket: ticket, SendNewestCopy: true}, nil)
		}
		receive := func(ctx context.Context) error {
			args := steps.Args{Ticket: ticket, From: from.Host, Source: steps.Facts{Newest: facts.Newest}}
			return t.RunOnHost(ctx, t.Record.Primary, steps.Back, args, nil)
		}
		return runBothEnds(ctx, send, receive)
	})
}

// activate has the operation's target host turn a copy, set-aside data or an unpacked backup into its data directory.
// It sets Record.Copy to the activated data, for the step Switch. No pod uses the directory before that step.
func (t *Task) activate(ctx context.Context) error {
	record := t.Record
	work := record.Work
	// The recovery from a lost primary (VerbLost) starts automatically, so no operator has agreed to run without data
	// that the copy lacks, such as a hostPath. Fail if the pods need such data.
	if work.Verb == api.VerbLost {
		if err := t.checkRecoverable(ctx); err != nil {
			return err
		}
	}
	// If the workload has moved away from the target before, its old data directory may still be there (Stale), with
	// the content that was copied for that move (EqualCopy). Turn it into a stored copy, so that it can be activated.
	leftByMove := slices.ContainsFunc(record.Stale, func(stale plan.StaleData) bool {
		return stale.Place.Host == work.Target.Host && stale.EqualCopy != nil
	})
	restoresAside := work.Aside != "" // The source is then a directory of set-aside data, not a copy.
	if leftByMove && !restoresAside {
		if err := t.retireStaleData(ctx, work.Target.Host); err != nil {
			return err
		}
	}

	var activated steps.Copy
	stepName, args := t.activationStep()
	err := t.RunOnHost(ctx, work.Target, stepName, args, &activated)
	if steps.CodeOf(err) == steps.CodeNoRoom { // The status then advises --in-place, which needs no extra room.
		t.updateState(func(state *workerState) { state.override = api.RemedyRestoreInPlace })
	}
	if err != nil {
		return err
	}
	// If this is the copy that the record already names, keep the last time at which it was seen to equal the live
	// data. For idle data, that is later than the copy's creation.
	if record.Copy != nil && record.Copy.SameSource(activated) {
		activated.At = later(activated.At, copyCurrentAt(record, t.controller.stateOf(record.Name)))
	}
	record.Copy = &plan.Copy{Place: work.Target, Copy: activated}
	t.updateState(func(state *workerState) {
		// These findings were about the data that is being replaced.
		state.copyCheckedAt = time.Time{}
		state.copyErr = nil
		state.override = ""
	})
	return nil
}

// activationStep returns the name and the arguments of the privileged step that creates the data directory on the
// operation's target: PutBack for a backup, and Activate for a copy or set-aside data.
func (t *Task) activationStep() (string, steps.Args) {
	work := t.Record.Work
	args := steps.Args{Ticket: work.Ticket, Number: work.Number, Aside: work.Aside, InPlace: work.InPlace}
	args.Claims = t.ClaimDirectories(func(plan.Claim) bool { return true })
	if work.Verb == api.VerbLost {
		// InPlace lets a host that lacks room use the copy itself as the data, which deletes the older copies. The
		// recovery from a lost primary has no request that could allow this, so the workload's stored setting decides.
		args.InPlace = t.Record.InPlace
	}
	if work.Backup != nil {
		args.Ticket = work.Backup.Ticket // The backup was unpacked under this ID.
		return steps.PutBack, args
	}
	return steps.Activate, args
}
