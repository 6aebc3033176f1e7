package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/wait"
)

// longestRetry limits the back-off after failed copies, each of which may have paused the application in vain.
const longestRetry = 6 * time.Hour

// maintainCopies retires stale data, and makes the copy that is due. It returns the time until the next one.
func (t *Task) maintainCopies(ctx context.Context, hosts plan.HostStates) (time.Duration, error) {
	w := t.worker
	t.controller.updateState(w, func(state *workerState) {
		if state.recheck {
			state.recheck = false
			w.nextCopyAt = time.Time{}
			w.retryAt = time.Time{}
		}
	})
	if slices.ContainsFunc(t.Record.Asides, plan.Aside.Uncompared) {
		t.compareAsides(ctx)
		if ctx.Err() != nil {
			return 0, nil
		}
		return 0, t.save(ctx)
	}
	if pause := time.Until(w.retryAt); pause > 0 {
		return pause, nil
	}
	stale := slices.IndexFunc(t.Record.Stale, func(s plan.StaleData) bool {
		return hosts.Alive[s.Place.Host] && time.Since(w.retireFailedAt) > RetryAfter
	})
	replace := (!t.Record.CopyTargetPinned &&
		(t.Record.CopyTarget.Host == "" || hosts.Off[t.Record.CopyTarget.Host] || t.copyTargetOverdue(hosts))) ||
		t.Hosts.WasRemoved(t.Record.CopyTarget.Host)
	due := t.Record.Copy == nil || t.Record.Copy.Place.Host != t.Record.CopyTarget.Host || !time.Now().Before(w.nextCopyAt)
	switch {
	case stale >= 0:
	case (!t.Record.WantsCopies() && !(w.needsFinalCopy && t.Record.PendingRelease == nil)) ||
		!hosts.Alive[t.Record.Primary.Host]:
		return forever, nil
	case !due && !replace:
		return time.Until(w.nextCopyAt), nil
	case t.Record.NeedsLease() && !replace && t.controller.cooldown(t.Record) > 0:
		return t.controller.cooldown(t.Record), nil
	}
	select {
	case t.controller.copySlots <- struct{}{}:
		defer func() { <-t.controller.copySlots }()
	case <-ctx.Done():
		return 0, nil
	}
	before := t.Record.Clone()
	var err error
	switch {
	case stale >= 0:
		err = t.retireStaleData(ctx, t.Record.Stale[stale].Place.Host)
	case replace:
		err = t.replaceCopyTarget(ctx)
	default:
		if LacksNode(ctx, t.Kube, t.Record.CopyTarget) && t.replaceCopyTarget(ctx) != nil { // A copy there is still better than none.
			t.Warn(t.Record.CopyTarget.Host + ", which gets its copies, cannot run it: " + notANode)
		}
		err = t.copyTo(ctx, t.Record.CopyTarget)
	}
	switch {
	case ctx.Err() != nil || steps.CodeOf(err) == steps.CodeOutdated:
		return 0, err
	case err != nil && stale >= 0: // That host's trouble must not stop the copies.
		t.Hosts.WarnOnce("the former data of "+api.AppSubject(w.name)+" is not put aside", err)
		w.retireFailedAt = time.Now()
	case err != nil:
		t.Hosts.WarnOnce("the data of "+api.AppSubject(w.name)+" is not copied", err)
		t.controller.updateState(w, func(m *workerState) { m.copyErr = err })
		w.copyFailures++
		backoff := wait.Backoff{First: min(RetryAfter, t.Record.CopyInterval), Longest: longestRetry}
		if t.Record.NeedsLease() {
			backoff.Longest = RetryAfter
		}
		w.retryAt = time.Now().Add(backoff.After(w.copyFailures))
	}
	if EqualJSON(before, t.stored.Record) { // Nothing is written while nothing changes.
		return 0, nil
	}
	return 0, t.save(ctx)
}

// copyTargetOverdue reports whether the copy target of a volume with automatic failover has been silent for so long
// that another should be chosen. It starts and resets that timer.
func (t *Task) copyTargetOverdue(hosts plan.HostStates) bool {
	if hosts.Alive[t.Record.CopyTarget.Host] || !t.Record.NeedsLease() {
		t.worker.targetSilentSince = time.Time{}
		return false
	}
	t.worker.targetSilentSince = cmp.Or(t.worker.targetSilentSince, time.Now())
	return time.Since(t.worker.targetSilentSince) >= RetryAfter
}

// LacksNode reports whether Kubernetes is known to have no Node for a place.
func LacksNode(ctx context.Context, client Kubernetes, place plan.Place) bool {
	nodes, err := client.NodeList(ctx)
	return err == nil && !slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name == place.Node })
}

// replaceCopyTarget surveys the hosts, and makes the best one the record's copy target.
func (t *Task) replaceCopyTarget(ctx context.Context) error {
	hosts, err := t.controller.survey(ctx, t.Record, steps.Args{})
	if err != nil {
		return err
	}
	target, why := plan.ChooseCopyTarget(hosts, t.Record.Need(), "", t.Record.Primary.Host)
	if target.Host == "" {
		return errors.New("no other host can take its copies: " + strings.Join(why, "; "))
	}
	if t.Record.CopyTargetPinned {
		t.Warn("its copies now go to " + target.Host + ", since " + t.Record.CopyTarget.Host + " is not in the cluster any more")
	}
	t.Record.CopyTarget = target
	t.Record.CopyTargetPinned = false
	t.worker.targetSilentSince = time.Time{}
	t.Record.AddPlace(target)
	return nil
}

// inspect asks a host about the workload's data and copies. It fails if that host's disk cannot keep them.
func (t *Task) inspect(ctx context.Context, place plan.Place, args steps.Args) (facts steps.Facts, err error) {
	args.Eviction = t.controller.evictionThresholds(ctx, place.Node)
	if err := t.RunOnHost(ctx, place, steps.Look, args, &facts); err != nil {
		return facts, err
	}
	if facts.Unfit != "" {
		return facts, fmt.Errorf("%s: %s", place.Host, facts.Unfit)
	}
	return facts, nil
}

// dataLossError is the failure of a copy that would displace good data. `relevo status` reports it at once.
type dataLossError struct{ why, advice string }

// Error returns the cause, followed by the advice.
func (e dataLossError) Error() string { return e.why + ": " + e.advice }

// dataGoneError describes a data directory that is missing on the primary, and how to get it back.
func (c *Controller) dataGoneError(record *plan.Record) dataLossError {
	advice := RestoreCommand(record.Name, "") + " starts it from its copy"
	if record.Copy == nil {
		advice = RestoreCommand(record.Name, " --dry-run") +
			" lists older copies, and --from FILE takes a backup; " + c.namesOf(record.Name).GiveUpCommand + " gives it up"
	}
	return dataLossError{why: "the data of " + record.Name + " is gone from " + record.Primary.Host, advice: advice}
}

// dataEmptiedError describes a data directory that has lost its content. how completes the sentence, and flags go into
// the advised restore command.
func dataEmptiedError(record *plan.Record, how, flags string) dataLossError {
	return dataLossError{
		why: "the data directory of " + record.Name + " on " + record.Primary.Host + " " + how,
		advice: RestoreCommand(record.Name, flags) + " brings the data back; if that was intended, type " +
			api.AppCommand("copy", record.Name, flagAcceptEmpty),
	}
}

// checkSource fails if the data on the primary is missing or has been emptied, so that no copy of it displaces a good
// one.
func (t *Task) checkSource(source, target steps.Facts) error {
	hadData := target.Newest != nil && !target.Newest.Empty && target.Format >= steps.Format
	if t.Record.Copy != nil && t.Record.Copy.Serial != 0 {
		hadData = !t.Record.Copy.Empty
	}
	switch {
	case !source.HasData:
		return t.controller.dataGoneError(t.Record)
	case len(source.Missing) > 0:
		return dataLossError{
			why: "on " + t.Record.Primary.Host + " the directory of " + api.SomeOf(source.Missing) +
				" is gone or only a link, so nothing is copied",
			advice: "move it back into " + dataFolder(t.Record.Name, t.Record.Primary) + "; or " +
				RestoreCommand(t.Record.Name, "") + " starts from the last copy",
		}
	case source.Empty && hadData && !t.acceptsEmpty():
		return dataEmptiedError(t.Record, "is empty, so it is not copied", "")
	}
	return nil
}

// acceptsEmpty reports whether the current work was requested with --accept-empty.
func (t *Task) acceptsEmpty() bool { return t.Record.Work != nil && t.Record.Work.AcceptEmpty }

var errNoAnswer = errors.New("does not answer")

// copyTo makes sure that the newest generation at a place equals the data.
func (t *Task) copyTo(ctx context.Context, to plan.Place) error {
	if !t.Hosts.Alive(to.Host) {
		return fmt.Errorf("%s, which gets its copies, %w", to.Host, errNoAnswer)
	}
	t.updateState(func(state *workerState) { // The copy may take long.
		if errors.Is(state.copyErr, errNoAnswer) {
			state.copyErr = nil
		}
	})
	if err := t.retireStaleData(ctx, to.Host); err != nil {
		return err
	}
	began := time.Now()
	at := t.Hosts.Now().UTC()
	source, err := t.inspect(ctx, t.Record.Primary, steps.Args{Deep: true, Claims: t.ClaimDirectories(plan.Claim.Settled)})
	if err != nil {
		return err
	}
	verify := steps.Args{Verify: true}
	if t.Record.NeedsLease() {
		verify.Copy = &steps.Copy{At: at, Sum: source.Sum, Boot: source.Boot}
	}
	target, err := t.inspect(ctx, to, verify)
	if err != nil {
		return err
	}
	if err := t.checkSource(source, target); err != nil {
		t.updateState(func(m *workerState) {
			m.copyErr = err
			m.missingClaims = source.Missing
		})
		if source.HasData && len(source.Missing) == 0 { // The application may soon fill the directory with new files.
			t.noteShrunk(to, target, at)
		}
		return err
	}
	copied := target.Newest
	// Sum leaves out what changes with each temporary file. A move or an update needs that, too.
	exact := min(source.Format, target.Format) >= steps.Format
	// A power cut can leave new content with old times. An older release stores no boot.
	booted := copied != nil && target.Boot != "" && copied.Boot != source.Boot
	unstaged := t.Record.NeedsLease() && copied != nil && target.Leases && !target.Staged
	stages := unstaged && target.Room > copied.Size
	t.updateState(func(m *workerState) { m.noRoomToStage = unstaged && !stages })
	if copied == nil ||
		copied.Sum != source.Sum ||
		booted ||
		stages ||
		(target.Staged && !t.Record.NeedsLease() && t.Record.Work != nil) ||
		(exact && (!copied.Settled || copied.Altered || t.Record.HasDisruptiveWork())) {
		recurs := t.Record.NeedsLease() && t.Record.Work == nil && copied != nil && !booted && !stages
		sent := time.Now() // The others read all data, once.
		if copied, err = t.transfer(ctx, to, source); recurs {
			t.controller.startCooldown(t.Record, sent)
		}
		if err != nil {
			return err
		}
		at = copied.At
		if t.Record.Copy != nil && t.Record.Copy.Serial != 0 && t.Record.Copy.Shrunk(*copied) {
			t.noteShrunk(to, target, at)
		}
	}
	if t.Record.Shrunk != nil && (t.acceptsEmpty() || at.Sub(t.Record.Shrunk.At) > steps.History) {
		t.Record.Shrunk = nil
	}
	if to.Host != t.Record.Primary.Host {
		t.noteCopy(plan.Copy{Place: to, Copy: *copied}, at)
	}
	if t.Record.NeedsLease() {
		t.worker.nextCopyAt = began.Add(t.Record.CopyInterval)
		interval := time.Since(began) + max(0, t.controller.cooldown(t.Record))
		t.updateState(func(m *workerState) { m.copyInterval = interval })
	}
	return nil
}

// noteShrunk notes in the record that the data has lost most of its content, with the name of the last copy from
// before. It keeps an earlier note. before describes the copies at the place.
func (t *Task) noteShrunk(place plan.Place, before steps.Facts, at time.Time) {
	if t.Record.Shrunk == nil && t.Record.Copy != nil && t.Record.Copy.Place == place && before.Newest != nil {
		t.Record.Shrunk = &plan.Shrunk{At: at, Before: fmt.Sprint(place.Host, "/", newestCopyNumber(before))}
	}
}

// noteCopy notes that a copy equalled the data at a time, and schedules the next one. Outside of work an unchanged
// copy is noted only in memory, so that idle data causes no write.
func (t *Task) noteCopy(copied plan.Copy, at time.Time) {
	if t.Record.Work != nil { // The record is written anyway.
		copied.At = at
	}
	if t.Record.Work != nil ||
		t.Record.Copy == nil ||
		t.Record.Copy.Place != copied.Place ||
		t.Record.Copy.Sum != copied.Sum {
		t.Record.Copy = &copied
	}
	for i, claim := range t.Record.Claims {
		if claim.Settled() && claim.FirstCopy.IsZero() {
			t.Record.Claims[i].FirstCopy = at
		}
	}
	t.updateState(func(m *workerState) {
		m.copyCheckedAt = at
		m.copyErr = nil
		m.missingClaims = nil
	})
	t.worker.nextCopyAt = time.Now().Add(t.Record.CopyInterval)
	t.worker.needsFinalCopy = false
	t.worker.copyFailures = 0
}

// transfer sends the data from the primary to a place, where it becomes the newest copy. The pods are paused for the
// last pass.
func (t *Task) transfer(ctx context.Context, to plan.Place, source steps.Facts) (*steps.Copy, error) {
	pods, err := t.podUIDs(ctx)
	if err != nil {
		return nil, err
	}
	templates, err := t.workload.Templates(ctx, t.Record)
	if err != nil {
		return nil, err
	}
	copied := new(steps.Copy)
	ticket := jobs.NewID()
	source.Copies = nil
	err = runBothEnds(ctx, func(ctx context.Context) error {
		err := t.RunOnHost(ctx, t.Record.Primary, steps.Give, steps.Args{
			Ticket:     ticket,
			Pods:       pods,
			PauseLimit: templates.PauseLimit(),
		}, copied)
		copied.At = t.Hosts.Now().UTC().Add(-copied.Pause)
		return err
	}, func(ctx context.Context) error {
		return t.RunOnHost(ctx, to, steps.Take, steps.Args{Ticket: ticket, From: t.Record.Primary.Host, Source: source}, nil)
	})
	if err != nil {
		return nil, err
	}
	copied.Epoch = t.stored.stamp.Epoch
	copied.Serial = t.stored.stamp.Serial
	copied.Version = t.Record.Release.Info.Version
	moves := t.Record.Work != nil && t.Record.Work.Verb == api.VerbAppMove
	standsBy := t.Record.NeedsLease() && to.Host != t.Record.Primary.Host
	copied.Transient = t.Record.NeedsLease() && t.Record.Work == nil
	if standsBy {
		ctx = t.controller.ctx // A failover that interrupted it would have to compare all data.
	}
	return copied, t.RunOnHost(ctx, to, steps.Keep, steps.Args{
		Ticket:  ticket,
		Copy:    copied,
		Stage:   moves,
		StandBy: standsBy,
	}, nil)
}

// podUIDs returns the UIDs of the pods that use the data.
func (t *Task) podUIDs(ctx context.Context) ([]string, error) {
	pods, err := t.workload.Pods(ctx, t.Record)
	return uidsOf(pods), err
}

// runBothEnds runs the sender and the receiver of a transfer in parallel, and returns the error that is the likelier
// cause. When one fails, the other gets a moment to report its own error before it is cancelled.
func runBothEnds(ctx context.Context, give, take func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	run := func(end func(context.Context) error) error {
		err := end(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case steps.CodeOf(err) == steps.CodeEcho: // The other end may be rolling back.
			time.AfterFunc(30*time.Second, cancel)
		case err != nil:
			time.AfterFunc(2*time.Second, cancel)
		}
		return err
	}
	given := make(chan error, 1)
	go func() { given <- run(give) }()
	errTake := run(take)
	errGive := <-given
	if errTake != nil && steps.CodeOf(errGive) == steps.CodeEcho {
		return errTake
	}
	return cmp.Or(errGive, errTake, ctx.Err())
}

// rollBackData overwrites the data on the primary with the newest copy on the work's target. It retries, since the
// workload cannot run until that has worked.
func (t *Task) rollBackData(ctx context.Context) error {
	return t.Retry(ctx, StopLimit, func(ctx context.Context) error {
		source, err := t.inspect(ctx, t.Record.Work.Target, steps.Args{})
		if err != nil {
			return err
		}
		ticket := jobs.NewID()
		return runBothEnds(ctx, func(ctx context.Context) error {
			return t.RunOnHost(ctx, t.Record.Work.Target, steps.Give, steps.Args{Ticket: ticket, Copied: true}, nil)
		}, func(ctx context.Context) error {
			return t.RunOnHost(ctx, t.Record.Primary, steps.Back, steps.Args{
				Ticket: ticket,
				From:   t.Record.Work.Target.Host,
				Source: steps.Facts{Format: source.Format, Newest: source.Newest},
			}, nil)
		})
	})
}

// checkRecoverable fails if the pods need data that the copy lacks, such as a hostPath. It then notes the flag with
// which an operator accepts that.
func (t *Task) checkRecoverable(ctx context.Context) error {
	templates, err := t.workload.Templates(ctx, t.Record)
	if err != nil {
		return err
	}
	tied, err := t.workload.WhyPinned(ctx, t.Record, t.Record.Work.Target)
	if err != nil {
		return err
	}
	if why := cmp.Or(templates.HostPathWarning(), tied); why != "" {
		t.updateState(func(m *workerState) { m.restoreFlags = flagWithoutHostPaths })
		return errors.New(why)
	}
	return nil
}

func (t *Task) activate(ctx context.Context) error {
	work := t.Record.Work
	args := steps.Args{Ticket: work.Ticket, Number: work.Number, Aside: work.Aside, InPlace: work.InPlace}
	args.Claims = t.ClaimDirectories(func(plan.Claim) bool { return true })
	if work.Verb == api.VerbLost {
		args.InPlace = t.Record.InPlace
		if err := t.checkRecoverable(ctx); err != nil {
			return err
		}
	}
	if work.Aside == "" &&
		slices.ContainsFunc(t.Record.Stale, func(s plan.StaleData) bool {
			return s.Place.Host == work.Target.Host && s.EqualCopy != nil
		}) { // Then that data is the copy.
		if err := t.retireStaleData(ctx, work.Target.Host); err != nil {
			return err
		}
	}
	name := steps.Activate
	if work.Backup != nil {
		name = steps.PutBack
		args.Ticket = work.Backup.Ticket
	} else if facts, err := t.inspect(ctx, work.Target, steps.Args{}); err == nil && facts.Format < steps.Format && !args.InPlace {
		args.Number = cmp.Or(args.Number, newestCopyNumber(facts)) // Without a number, that release deletes the other copies of large data.
	}
	var copied steps.Copy
	err := t.RunOnHost(ctx, work.Target, name, args, &copied)
	if steps.CodeOf(err) == steps.CodeNoRoom {
		t.updateState(func(m *workerState) { m.restoreFlags = flagInPlace })
	}
	if err != nil {
		return err
	}
	if t.Record.Copy != nil && t.Record.Copy.Sum == copied.Sum {
		copied.At = later(copied.At, copyCurrentAt(t.Record, t.controller.stateOf(t.Record.Name)))
	}
	t.Record.Copy = &plan.Copy{Place: work.Target, Copy: copied}
	t.updateState(func(m *workerState) {
		m.copyCheckedAt = time.Time{}
		m.copyErr = nil
		m.restoreFlags = ""
	})
	return nil
}

// copyCurrentAt returns when the record's copy last equalled the data. A new master knows only when it was made.
func copyCurrentAt(record *plan.Record, state workerState) time.Time {
	if state.copyCheckedAt.After(record.Copy.At) {
		return state.copyCheckedAt
	}
	return record.Copy.At
}

// purge deletes the workload's directories on all reachable hosts. A rollback deletes only those without files, and
// ignores failures.
func (t *Task) purge(ctx context.Context) error {
	undoes := t.Record.Work.RollbackReason != ""
	for _, place := range t.Record.Places {
		if t.Hosts.Alive(place.Host) {
			if err := t.RunOnHost(ctx, place, steps.Purge, steps.Args{Unused: undoes}, nil); err != nil && !undoes {
				return err
			}
		}
	}
	return nil
}
