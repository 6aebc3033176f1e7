package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// longestRetry limits the back-off after failed copies, each of which may have paused the application in vain.
const longestRetry = 6 * time.Hour

// askAgeWithin limits the question for a copy's age, behind which the owner's orders wait.
const askAgeWithin = 15 * time.Second

// maintainCopies does one maintenance action for a workload with no operation in progress: it compares set-aside data,
// retires stale data, replaces the copy target, or makes the copy that is due. It saves the record if it has changed,
// and returns how long the worker may sleep.
func (t *Task) maintainCopies(ctx context.Context, hosts plan.HostStates) (time.Duration, error) {
	record := t.Record
	w := t.worker
	t.updateState(func(state *workerState) {
		// The controller sets recheck when the pods stay down, or are up again after a failed copy. An immediate
		// attempt to copy then shows whether the data is missing, or is back.
		if state.recheck {
			state.recheck = false
			w.nextCopyAt = time.Time{}
			w.retryAt = time.Time{}
		}
	})
	if slices.ContainsFunc(record.Asides, plan.Aside.Uncompared) {
		t.compareAsides(ctx)
		if ctx.Err() != nil {
			return 0, nil
		}
		return 0, t.save(ctx)
	}
	// Back off after a failed copy.
	if pause := time.Until(w.retryAt); pause > 0 {
		return pause, nil
	}

	// A copy on a failed disk protects nothing, so the next one is due at once.
	if hosts.DiskFailed[record.CopyTarget.Host] {
		w.nextCopyAt = time.Time{}
	}
	// Called before the early returns below, because it also times the copy target's silence.
	needsTarget := t.needsNewCopyTarget(hosts)
	for _, stale := range record.Stale {
		if hosts.Usable(stale.Place.Host) && time.Since(w.retireFailedAt) >= RetryAfter {
			retire := func(ctx context.Context) error { return t.retireStaleData(ctx, stale.Place.Host) }
			return 0, t.runUpkeep(ctx, retire, t.noteRetireFailure)
		}
	}
	// A removed workload gets no scheduled copies, but one more for its last writes (needsFinalCopy). That one is
	// skipped if an unfinished update (PendingRelease) may have damaged the data, so that the last good copy stays the
	// newest.
	wantsCopy := record.WantsCopies() || (w.needsFinalCopy && record.PendingRelease == nil)
	if !wantsCopy {
		return forever, nil
	}
	if !hosts.Usable(record.Primary.Host) {
		t.learnAgeOfCopy(ctx, hosts)
		return forever, nil
	}
	if needsTarget {
		return 0, t.runUpkeep(ctx, t.replaceCopyTarget, t.noteCopyFailure)
	}
	if t.verificationDue() {
		return 0, t.runUpkeep(ctx, t.verifyCopy, t.noteVerifyFailure)
	}
	if pause := t.untilNextCopy(); pause > 0 {
		mayGetItsDisk := func(stale plan.StaleData) bool { return stale.HasLostWrites && hosts.Usable(stale.Place.Host) }
		if slices.ContainsFunc(record.Stale, mayGetItsDisk) {
			pause = min(pause, RetryAfter-time.Since(w.retireFailedAt))
		}
		return pause, nil
	}
	return 0, t.runUpkeep(ctx, t.makeScheduledCopy, t.noteCopyFailure)
}

// learnAgeOfCopy serves a new master that cannot compare the copy with the data. The owner decides by its age whether to
// wait for the primary. An automatic failover asks for itself.
func (t *Task) learnAgeOfCopy(ctx context.Context, hosts plan.HostStates) {
	record := t.Record
	known := t.controller.stateOf(record.Name)
	if record.Copy == nil || record.AutoFailover != nil || !known.copyCheckedAt.IsZero() || !hosts.Usable(record.Copy.Place.Host) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askAgeWithin)
	defer cancel()
	if at, err := t.controller.askCopyConfirmed(ctx, record, known.revision); err == nil { // Otherwise the copy only looks older.
		t.updateState(func(state *workerState) { state.copyCheckedAt = at })
	}
}

// untilNextCopy returns how long the next scheduled copy has to wait. It is not positive if the copy is due.
func (t *Task) untilNextCopy() time.Duration {
	targetHasCopy := t.Record.Copy != nil && t.Record.Copy.Place.Host == t.Record.CopyTarget.Host
	// For a host that stands by a new master copies at once, since the copy has been ageing since the last one's end.
	firstOfTerm := t.Record.StandsBy() && t.controller.stateOf(t.Record.Name).copies.Began.IsZero()
	if !targetHasCopy || firstOfTerm {
		return 0
	}
	return time.Until(t.worker.nextCopyAt)
}

// runUpkeep runs a background action, such as a scheduled copy, and saves the record if the action has changed it.
// awaitCopyTurn spreads such actions across all workloads. An ordinary error goes to onFailure and is
// not returned. If ctx has ended, or a host has a newer record than this master (CodeOutdated), the action's error is
// returned and nothing is saved.
func (t *Task) runUpkeep(ctx context.Context, action func(context.Context) error, onFailure func(error)) error {
	release, ok := t.controller.awaitCopyTurn(ctx, t.Record)
	if !ok {
		return nil
	}
	defer release()
	if ctx.Err() != nil {
		return nil
	}
	before := t.Record.Clone()
	err := action(ctx)
	if ctx.Err() != nil || steps.CodeOf(err) == steps.CodeOutdated {
		return err
	}
	if err != nil {
		onFailure(err)
	}
	if EqualJSON(before, t.Record) {
		return nil
	}
	if t.stored.onlyCopyIsNewer(before) {
		return t.controller.saveLastCopy(ctx, t.stored)
	}
	return t.save(ctx)
}

// makeScheduledCopy copies the data to the copy target. If the target is no longer a Kubernetes Node, and so could not
// run the pods, it first tries to choose another target.
func (t *Task) makeScheduledCopy(ctx context.Context) error {
	if LacksNode(kube.WithView(ctx), t.Kube, t.Record.CopyTarget) {
		if err := t.replaceCopyTarget(ctx); err != nil { // A copy there is still better than none.
			t.Warn(t.Record.CopyTarget.Host + ", which gets its copies, cannot run it: " + notANode)
		}
	}
	err := t.copyTo(ctx, t.Record.CopyTarget)
	// Neither a host that stands by nor data without any copy can wait for a data disk to be repaired.
	mayReplace := (t.Record.StandsBy() || t.Record.Copy == nil) && !t.Record.CopyTargetPinned
	if mayReplace && isDataDiskError(err, t.Record.CopyTarget.Host) && t.replaceCopyTarget(ctx) == nil {
		return t.copyTo(ctx, t.Record.CopyTarget)
	}
	if err != nil {
		return err
	}
	return t.leaveLongCordon(ctx)
}

// noteRetireFailure logs that stale data could not be retired, and puts the next attempt off so that copies go on.
func (t *Task) noteRetireFailure(err error) {
	t.Hosts.WarnOnce("the former data of "+api.AppSubject(t.Record.Name)+" is not put aside", err)
	t.worker.retireFailedAt = time.Now()
}

// noteCopyFailure keeps the error of a scheduled copy for the status, and schedules the next attempt with back-off.
func (t *Task) noteCopyFailure(err error) {
	t.Hosts.WarnOnce("the data of "+api.AppSubject(t.Record.Name)+" is not copied", err)
	t.updateState(func(state *workerState) { state.copyErr = err })
	if isDataDiskError(err, t.Record.Primary.Host) {
		wait.Wake(t.worker.wakeGuard)
	}
	t.worker.copyFailures++
	backoff := wait.Backoff{First: min(RetryAfter, t.Record.CopyInterval), Longest: longestRetry}
	if t.Record.StandsBy() { // It needs a recent copy.
		backoff = wait.Backoff{First: plan.MinInterval, Longest: RetryAfter}
	}
	t.worker.retryAt = time.Now().Add(backoff.After(t.worker.copyFailures))
}

// needsNewCopyTarget reports whether another host should receive the copies, because the copy target is unset, off,
// long silent or has a failed disk. A target that the operator has named is replaced only after its removal from the
// cluster. As a side effect it updates the timer of trackCopyTargetSilence.
func (t *Task) needsNewCopyTarget(hosts plan.HostStates) bool {
	target := t.Record.CopyTarget.Host
	// After a failover the target is the lost host, and the data has no copy until another takes its place.
	lost := t.Record.Copy == nil && t.Record.LastRecovery != nil && !hosts.Alive[target]
	unusable := lost || target == "" || hosts.Off[target] || hosts.DiskFailed[target]
	if !t.Record.CopyTargetPinned && (unusable || t.trackCopyTargetSilence(hosts)) {
		return true
	}
	return t.Hosts.WasRemoved(target)
}

// trackCopyTargetSilence records in the worker since when the copy target has been unreachable, and reports whether the
// silence has lasted for RetryAfter. It always reports false unless that host stands by.
func (t *Task) trackCopyTargetSilence(hosts plan.HostStates) bool {
	if hosts.Alive[t.Record.CopyTarget.Host] || !t.Record.StandsBy() {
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
	target, why, err := t.chooseCopyTarget(ctx)
	if err != nil {
		return err
	}
	if target.Host == "" {
		return errors.New("no other host can take its copies: " + strings.Join(why, "; "))
	}
	// The operator has named the old target, and so is told of the change.
	if t.Record.CopyTargetPinned {
		t.Warn("its copies now go to " + target.Host + ", since " + t.Record.CopyTarget.Host + " is not in the cluster any more")
	}
	t.Record.CopyTarget = target
	t.Record.CopyTargetPinned = false
	t.worker.targetSilentSince = time.Time{}
	t.Record.AddPlace(target)
	return nil
}

// inspect runs [steps.Look] on a host, and returns the facts about the workload's data and copies there. It passes the
// kubelet's eviction thresholds, which limit the usable disk space. It fails if the host reports a problem with its
// disk.
func (t *Task) inspect(ctx context.Context, place plan.Place, args steps.Args) (facts steps.Facts, err error) {
	args.Eviction = t.controller.evictionThresholds(ctx, place.Node)
	if err := t.RunOnHost(ctx, place, steps.Look, args, &facts); err != nil {
		return facts, err
	}
	if facts.DiskFailed {
		return facts, dataDiskError{place.Host, facts.DiskProblem}
	}
	if facts.DiskProblem != "" {
		return facts, fmt.Errorf("%s: %s", place.Host, facts.DiskProblem)
	}
	return facts, nil
}

// dataLossError is the failure of a copy that would displace good data. `relevo status` reports it at once.
type dataLossError struct {
	why, advice string
	gone        bool // the whole directory is missing
}

// Error returns the cause, followed by the advice.
func (e dataLossError) Error() string { return e.why + ": " + e.advice }

// dataGoneError describes a data directory that is missing on the primary, and how to get it back.
func (c *Controller) dataGoneError(record *plan.Record) dataLossError {
	advice := RestoreCommand(record.Name, "") + " starts it from its copy"
	if record.Copy == nil {
		advice = RestoreCommand(record.Name, " --dry-run") +
			" lists older copies, and --from FILE takes a backup; " + c.namesOf(record.Name).GiveUpCommand + " gives it up"
	}
	return dataLossError{why: "the data of " + record.Name + " is gone from " + record.Primary.Host, advice: advice, gone: true}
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

// errNoClaimYet is no loss: the former claims were handed back, and the next ones are not in the data directory yet.
var errNoClaimYet = errors.New("none of its claims has finished joining the protection, so there is nothing to copy")

// checkSource returns a [dataLossError] if the data on the primary is missing or has been emptied, because copying it
// would displace a good copy. source describes the primary, and target the host that would receive the copy.
func (t *Task) checkSource(source, target steps.Facts) error {
	// Empty data is a loss only if the last copy was not empty (hadData). The record's entry for that copy decides; the
	// fallback is the newest copy on the target. An entry that an older release has stored has no Serial, and does
	// not tell whether the copy is empty.
	hadData := target.Newest != nil && !target.Newest.Empty
	if t.Record.Copy != nil && t.Record.Copy.Serial != 0 {
		hadData = !t.Record.Copy.Empty
	}
	switch {
	case !source.HasData:
		return t.controller.dataGoneError(t.Record)
	case len(source.MissingClaims) > 0:
		return dataLossError{
			why: "on " + t.Record.Primary.Host + " the directory of " + api.SomeOf(source.MissingClaims) +
				" is gone or only a link, so nothing is copied",
			advice: "move it back into " + plan.DataFolder(t.Record.Name, t.Record.Primary) + "; or " +
				RestoreCommand(t.Record.Name, "") + " starts from the last copy",
		}
	case source.Empty && hadData && t.Record.AllClaimsJoining():
		return errNoClaimYet
	case source.Empty && hadData && !t.acceptsEmpty():
		return dataEmptiedError(t.Record, "is empty, so it is not copied", "")
	}
	return nil
}

// acceptsEmpty reports whether the current work was requested with --accept-empty.
func (t *Task) acceptsEmpty() bool { return t.Record.Work != nil && t.Record.Work.AcceptEmpty }

var errNoAnswer = errors.New("does not answer")

// noteShrunk sets Record.Shrunk, after the caller has found that most or all of the data has vanished. The mark names
// the last copy from before the loss as HOST/NUMBER, which a restore then takes by default. copyFacts lists the copies
// that place had before the loss. It does nothing if the record's last copy is not at place, or if there is a mark
// already: copies made since that mark contain the earlier loss.
func (t *Task) noteShrunk(place plan.Place, copyFacts steps.Facts, at time.Time) {
	hasLastCopy := t.Record.Copy != nil && t.Record.Copy.Place == place && copyFacts.Newest != nil
	if t.Record.Shrunk == nil && hasLastCopy {
		t.Record.Shrunk = &plan.Shrunk{At: at, Before: fmt.Sprint(place.Host, "/", copyFacts.NewestNumber())}
	}
}

// noteCopy registers a successful copy, which equalled the data at equalAt. It clears the worker's copy errors, and
// schedules the next copy. Record.Copy is replaced only if the copy differs or an operation is in progress, so that
// idle data causes no write to Kubernetes.
func (t *Task) noteCopy(copied plan.Copy, equalAt time.Time) {
	// An operation saves the record after each step anyway, so updating the copy's time costs no extra write.
	if t.Record.CopiesForWork() {
		copied.At = equalAt
	}
	copyChanged := t.Record.Copy == nil || t.Record.Copy.Place != copied.Place || !t.Record.Copy.SameSource(copied.Copy)
	if t.Record.CopiesForWork() || copyChanged {
		t.Record.Copy = &copied
	}
	// Note when each claim was first copied, so that a restore can warn of copies that are older than the claim.
	for i, claim := range t.Record.Claims {
		if claim.FullyProtected() && claim.FirstCopy.IsZero() {
			t.Record.Claims[i].FirstCopy = equalAt
		}
	}
	t.updateState(func(state *workerState) {
		state.copyCheckedAt = equalAt
		state.copyErr = nil
		state.missingClaims = nil
	})
	t.worker.nextCopyAt = time.Now().Add(t.Record.Interval())
	t.worker.needsFinalCopy = false
	t.worker.copyFailures = 0
}

// podUIDs returns the UIDs of the pods that use the data.
func (t *Task) podUIDs(ctx context.Context) ([]string, error) {
	pods, err := t.workload.Pods(ctx, t.Record)
	return uidsOf(pods), err
}

// runBothEnds runs the sender and the receiver of a transfer in parallel, and returns the error that is the likelier
// cause. When one fails, the other gets a moment to report its own error before it is cancelled.
func runBothEnds(ctx context.Context, send, receive func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	run := func(sendOrReceive func(context.Context) error) error {
		err := sendOrReceive(ctx)
		switch {
		case ctx.Err() != nil: // This end was cancelled, so its error is not the cause.
			return nil
		case steps.CodeOf(err) == steps.CodeEcho: // The other end failed first, and may need time to roll back.
			time.AfterFunc(30*time.Second, cancel)
		case err != nil:
			time.AfterFunc(2*time.Second, cancel)
		}
		return err
	}
	sent := make(chan error, 1)
	go func() { sent <- run(send) }()
	receiveErr := run(receive)
	sendErr := <-sent
	// CodeEcho says only that the other end has failed, so the receiver's error is the cause.
	if receiveErr != nil && steps.CodeOf(sendErr) == steps.CodeEcho {
		return receiveErr
	}
	return cmp.Or(sendErr, receiveErr, ctx.Err())
}

// copyCurrentAt returns when the record's copy was last known to equal the data: the time of the worker's last
// comparison, or of the copy's creation if that is later. Comparisons are kept only in memory, so a new master starts
// from the creation time, or asks ([Task.learnAgeOfCopy]). record.Copy must not be nil.
func copyCurrentAt(record *plan.Record, state workerState) time.Time {
	if state.copyCheckedAt.After(record.Copy.At) {
		return state.copyCheckedAt
	}
	return record.Copy.At
}

// purge deletes the workload's directory, with its data and copies, on each usable host. When it undoes a failed
// operation, it ignores errors and deletes only directories without files: any files may predate that operation, as the
// data of an earlier installation does.
func (t *Task) purge(ctx context.Context) error {
	rollingBack := t.Record.Work.RollbackReason != ""
	for _, place := range t.Record.Places {
		if Usable(t.Hosts, place.Host) {
			if err := t.RunOnHost(ctx, place, steps.Purge, steps.Args{OnlyIfEmpty: rollingBack}, nil); err != nil && !rollingBack {
				return err
			}
		}
	}
	return nil
}
