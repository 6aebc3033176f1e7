package apps

import (
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
)

// The steps that only applications have. Records store these names.
const (
	StepDirectory = "folder" // creates the directory for the data
	StepApply     = "apply"  // applies a release, and deletes the objects that only the other release has
	StepRemove    = "remove" // deletes the objects, except for the answers and the claim
)

// Rules implements [plan.Rules] for applications.
type Rules struct{}

// Operation describes install, update, remove and purge.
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

// Begun notes whether the application is to run, and fits new work to an earlier update that was interrupted.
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
	if start := slices.Index(work.Steps, plan.Start); start >= 0 && work.NextRelease == nil {
		// The committed release is applied again first. Next tells that step whose objects to delete.
		work.NextRelease = record.PendingRelease
		work.Steps = slices.Insert(work.Steps, start, StepApply)
	}
	if work.Verb == api.VerbAppUpdate { // A copy of this data would displace the good one.
		work.Steps = slices.DeleteFunc(work.Steps, func(step string) bool { return step == plan.CopyData })
	}
}

// StepDone marks the new release of an update as pending before it can touch the data. It clears the mark when the
// old release has been applied and started again.
func (Rules) StepDone(record *plan.Record) {
	work := record.Work
	switch {
	case work.Step() == StepDirectory && work.Verb == api.VerbAppUpdate:
		record.PendingRelease = work.NextRelease
	case work.Step() == plan.Start && work.Completed(StepApply) && !appliesNext(work):
		record.PendingRelease = nil
	}
}

// Rollback returns the steps that undo a failed install or update.
func (Rules) Rollback(record *plan.Record) []string {
	work := record.Work
	install := work.Verb == api.VerbAppInstall
	update := work.Verb == api.VerbAppUpdate
	switch {
	case install && record.Release.Number == 0: // A first install leaves nothing.
		return []string{StepRemove, plan.Purge, plan.Forget}
	case install && work.NextRelease != nil: // The data of an earlier install stays.
		return []string{StepRemove}
	case update && !slices.Contains(work.Steps, plan.CopyData): // It has made no copy to go back to.
		return []string{plan.Stop}
	case update && work.Reached(plan.Start): // The new release may have changed the data.
		return []string{plan.Stop, StepApply, plan.Back, plan.Start, plan.Await}
	case update && work.Reached(StepApply):
		return []string{StepApply, plan.Start, plan.Await}
	}
	return nil
}

// IgnoresHostLoss reports whether the application is being removed, which needs no host.
func (Rules) IgnoresHostLoss(record *plan.Record, _ bool) bool {
	work := record.Work
	if work == nil {
		return false
	}
	undoesInstall := work.Verb == api.VerbAppInstall && work.RollbackReason != ""
	return work.Verb == api.VerbAppRemove || work.Verb == api.VerbAppPurge || undoesInstall
}

// appliesNext reports whether the work applies its new release. A rollback and other verbs apply the committed one.
func appliesNext(work *plan.Work) bool {
	changesRelease := work.Verb == api.VerbAppInstall || work.Verb == api.VerbAppUpdate
	return changesRelease && work.NextRelease != nil && work.RollbackReason == ""
}

// appliedRelease returns the release whose objects should exist in Kubernetes, or nil if none should.
func appliedRelease(record *plan.Record) *plan.Release {
	if work := record.Work; work != nil && appliesNext(work) && work.Reached(StepApply) {
		return work.NextRelease
	}
	if record.Removed || record.Release.Number == 0 {
		return nil
	}
	return &record.Release
}

// interruptedUpdateAdvice tells the owner what to type after an update that was neither finished nor rolled back.
func interruptedUpdateAdvice(name string) string {
	return "an update was neither finished nor rolled back: " + storage.RestoreCommand(name, "") +
		" starts the previous version from its copy, and `sudo relevo app update " + name + "` tries again"
}
