package apps

import (
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// The steps that only applications have. Records store these names.
const (
	StepDirectory = "folder" // creates the directory for the data
	StepApply     = "apply"  // applies a release, and deletes the objects that only the other release has
	StepRemove    = "remove" // deletes the objects, except for the answers and the claim
)

// neverInstalled is the release number of an application until its first install is committed.
const neverInstalled = 0

// Rules implements [plan.Rules] for applications.
type Rules struct{}

// Operation returns the steps and options of install, update, remove or purge, and the zero value for other verbs.
func (Rules) Operation(verb api.Verb) plan.Operation {
	switch verb {
	case api.VerbAppInstall:
		return plan.Operation{
			Steps:            []string{plan.Pull, StepDirectory, StepApply, plan.Commit, plan.Start, plan.Await},
			Installs:         true,
			SetsAutoFailover: true,
		}
	case api.VerbAppUpdate:
		// It copies twice, so that the application is stopped only for the short second copy.
		return plan.Operation{
			Steps: []string{
				plan.Pull, plan.CopyData, plan.Stop, plan.CopyData,
				StepDirectory, StepApply, plan.Start, plan.Await, plan.Commit,
			},
			ReportsWhileRunning: true,
		}
	case api.VerbAppRemove:
		return plan.Operation{Steps: []string{plan.Stop, StepRemove}, CopiesAfterwards: true}
	case api.VerbAppPurge:
		return plan.Operation{Steps: []string{plan.Stop, StepRemove, plan.Purge, plan.Forget}}
	}
	return plan.Operation{}
}

// Begun adjusts the record and the steps of an operation that has just begun (record.Work). It clears Stopped or sets
// Removed, according to the verb. The steps change only if an earlier update was neither finished nor rolled back.
// Kubernetes may then have the objects of that update's release (PendingRelease), while record.Release is still the
// last good one.
func (Rules) Begun(record *plan.Record) {
	work := record.Work
	switch work.Verb {
	case api.VerbAppInstall, api.VerbAppUpdate:
		record.Stopped = false
	case api.VerbAppRemove, api.VerbAppPurge:
		record.Removed = true
	}
	if record.PendingRelease == nil {
		return
	}
	start := slices.Index(work.Steps, plan.Start)
	startsInstalledRelease := start >= 0 && work.NextRelease == nil // It starts pods, and brings no new release.
	if startsInstalledRelease {
		// Put the last good release back before the pods start. Outside an install or update, StepApply applies
		// record.Release, and deletes the objects that only NextRelease has.
		work.NextRelease = record.PendingRelease
		work.Steps = slices.Insert(work.Steps, start, StepApply)
	}
	// The interrupted update may have damaged the data. Make no new copy, so that the one from before stays the newest.
	if work.Verb == api.VerbAppUpdate {
		work.Steps = slices.DeleteFunc(work.Steps, func(step string) bool { return step == plan.CopyData })
	}
}

// StepDone maintains record.PendingRelease, the mark of an unfinished update, after a step has succeeded. It sets the
// mark just before an update applies its new release, which may change the data. It clears the mark once the old
// release has been reapplied and started.
func (Rules) StepDone(record *plan.Record) {
	work := record.Work
	finished := work.Step() // The work has not advanced yet, so its current step is the one that has just succeeded.
	// An update runs StepDirectory, StepApply and Start in a row, so the new release is applied next.
	aboutToApplyNew := work.Verb == api.VerbAppUpdate && finished == StepDirectory
	// In work that brings no new release, such as a rollback or a restore, StepApply has put the old one back.
	oldReapplied := work.Completed(StepApply) && !appliesNext(work)
	switch {
	case aboutToApplyNew:
		record.PendingRelease = work.NextRelease
	case oldReapplied && finished == plan.Start:
		record.PendingRelease = nil
	}
}

// Rollback returns the steps that undo a failed install or update, or nil for package plan's default. An update copies
// the data, applies the new objects (StepApply) and starts the pods, in this order; Reached tells which of these had
// begun. In a rollback, StepApply applies the old objects, and Back overwrites the data with that copy. StepRemove
// deletes the objects, Purge the directories without files, and Forget the namespace and the record.
func (Rules) Rollback(record *plan.Record) []string {
	work := record.Work
	install := work.Verb == api.VerbAppInstall
	update := work.Verb == api.VerbAppUpdate
	switch {
	case install && record.Release.Number == neverInstalled: // A first install leaves nothing.
		return []string{StepRemove, plan.Purge, plan.Forget}
	case install && work.NextRelease != nil: // A reinstall that is not committed yet. The earlier data stays.
		return []string{StepRemove}
	// An update that follows an interrupted one makes no copy (see Begun), so it has none of its own to go back to.
	case update && !slices.Contains(work.Steps, plan.CopyData):
		return []string{plan.Stop}
	case update && work.Reached(plan.Start): // The new release may have changed the data.
		return []string{plan.Stop, StepApply, plan.Back, plan.Start, plan.Await}
	case update && work.Reached(StepApply): // No new pod has run, so only the objects have changed.
		return []string{StepApply, plan.Start, plan.Await}
	}
	return nil
}

// IgnoresHostLoss reports whether the current operation continues unchanged when one of the application's hosts is off,
// instead of failing or giving way to a recovery from the copy. That holds for all that remove the application.
func (Rules) IgnoresHostLoss(record *plan.Record, _ bool) bool {
	work := record.Work
	if work == nil {
		return false
	}
	undoesInstall := work.Verb == api.VerbAppInstall && work.RollbackReason != ""
	return work.Verb == api.VerbAppRemove || work.Verb == api.VerbAppPurge || undoesInstall
}

// appliesNext reports whether an operation applies work.NextRelease, as an install or update does unless it is being
// rolled back. All other operations use the installed release.
func appliesNext(work *plan.Work) bool {
	changesRelease := work.Verb == api.VerbAppInstall || work.Verb == api.VerbAppUpdate
	return changesRelease && work.NextRelease != nil && work.RollbackReason == ""
}

// appliedRelease returns the release whose objects should exist in Kubernetes, or nil if none should.
func appliedRelease(record *plan.Record) *plan.Release {
	// An install or update creates the new objects in StepApply, but changes record.Release only later, in Commit.
	if work := record.Work; work != nil && appliesNext(work) && work.Reached(StepApply) {
		return work.NextRelease
	}
	if record.Removed || record.Release.Number == neverInstalled {
		return nil
	}
	return &record.Release
}

// interruptedUpdateAdvice tells the owner what to type after an update that was neither finished nor rolled back.
func interruptedUpdateAdvice(name string) string {
	return "an update was neither finished nor rolled back: " + storage.RestoreCommand(name, "") +
		" starts the previous version from its copy, and `sudo relevo app update " + name + "` tries again"
}
