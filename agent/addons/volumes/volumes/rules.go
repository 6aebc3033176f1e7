package volumes

import (
	"slices"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// The steps that only protected namespaces have. Records store these names.
//
// Pods continue through all of them, and find their data after each. So one that fails is not rolled back: the claims
// keep their states, and the next attempt continues from there.
const (
	StepDetach   = "detach"    // waits until the namespace has handed back the claims that a service inherits
	StepEnclose  = "enclose"   // moves the directories of joining claims into the data, and leaves stand-ins
	StepBind     = "bind"      // replaces their PersistentVolumes by ones that follow the data
	StepHandBack = "hand-back" // moves the directories of leaving claims out of the data, and leaves links
	StepUnbind   = "unbind"    // gives those claims ordinary PersistentVolumes again
)

// Rules implements [plan.Rules] for protected namespaces.
type Rules struct{}

// Operation returns the steps and options of protect or unprotect, and the zero value for other verbs.
func (Rules) Operation(verb api.Verb) plan.Operation {
	switch verb {
	case api.VerbVolumeProtect:
		return plan.Operation{
			Steps:               []string{StepHandBack, StepUnbind, StepEnclose, StepBind, plan.CopyData, plan.Pull},
			CancelableFrom:      plan.CopyData,
			NeedsCopyTarget:     true,
			SetsAutoFailover:    true,
			ReportsWhileRunning: true,
		}
	case api.VerbVolumeUnprotect:
		return plan.Operation{Steps: []string{StepHandBack, StepUnbind, plan.Forget}, ReportsWhileRunning: true}
	}
	return plan.Operation{}
}

// Begun adjusts the steps of an operation that has just begun (record.Work). A protect starts with all its steps:
// hand-back and unbind for leaving claims, enclose and bind for joining ones, then copy and pull. Begun drops the ones
// that do not apply. An operation that changes the primary while claims are joining or leaving gets a bind step, which
// points their PersistentVolumes at the new primary's data. A host loss, restore or unprotect cancels the moves planned
// in GatherRoute.
func (Rules) Begun(record *plan.Record) {
	work := record.Work
	switchAt := slices.Index(work.Steps, plan.Switch) // The step that makes another host the primary.
	switch {
	case switchAt >= 0 && record.ClaimsChanging(): // The primary was lost in the middle of a change.
		work.Steps = slices.Insert(work.Steps, switchAt+1, StepBind)
	case work.Verb == api.VerbVolumeProtect && record.HasNoClaimsLeft():
		// Nothing remains to add or copy, so only the two steps that remove claims are needed.
		work.Steps = []string{StepHandBack, StepUnbind}
	case work.Verb == api.VerbVolumeProtect && !record.HasLeavingClaims():
		// The steps before StepEnclose only remove claims.
		work.Steps = work.Steps[slices.Index(work.Steps, StepEnclose):]
	}
	switch work.Verb {
	case api.VerbLost, api.VerbAppRestore, api.VerbVolumeUnprotect:
		record.GatherRoute = nil // The moves that were planned are void.
	}
}

// StepDone updates the record after the current step of its operation has succeeded. Mainly it maintains the claims'
// Joining and Leaving flags. A claim joins the protection in two steps: enclose moves its directory into relevo's data
// directory, and bind points its PersistentVolume there. It leaves by their opposites, hand-back and unbind. A protect
// may do both, and then copies the data and pulls the pods' images. In an unprotect all claims leave.
func (Rules) StepDone(record *plan.Record) {
	switch record.Work.Step() { // Still the step that has just succeeded.
	case plan.Pull:
		if record.Work.Verb == api.VerbVolumeProtect {
			// A protect pulls on the host that gets the copies, so a failover will find the images there. A move pulls on the
			// next primary instead.
			record.MarkImagesPulled()
		}
	case plan.Switch: // Another host has become the primary.
		// The new primary has only a copy of relevo's data directory. A claim's directory that was handed back (moved
		// out of it) stayed on the former host, so ReturnedPath is void. Cancel any unprotect, and mark each joining or
		// leaving claim as joining: the bind step that follows gives it a protected PersistentVolume.
		record.Unprotecting = false
		for i := range record.Claims {
			if claim := &record.Claims[i]; !claim.FullyProtected() {
				claim.Joining = true
				claim.Leaving = false
				claim.ReturnedPath = ""
			}
		}
	case plan.RecallData:
		noteRecalled(record)
	case StepBind, plan.Rebind: // The joining claims have protected PersistentVolumes now.
		for i := range record.Claims {
			if claim := &record.Claims[i]; !claim.Leaving {
				claim.Joining = false
				claim.Enclosed = false
			}
		}
	case StepUnbind: // The leaving claims have ordinary PersistentVolumes again.
		if record.Unprotecting {
			// The hosts keep this last record, so that a restore of the cluster can be told where the data went.
			record.Removed = true
			record.Release.Number++ // This outdates the record in any backup.
		} else {
			record.Claims = slices.DeleteFunc(record.Claims, func(c plan.Claim) bool { return c.Leaving })
		}
	}
}

// Rollback starts the pods again after a failed recall. After a failed protect or unprotect they still run, and the next
// attempt continues.
func (Rules) Rollback(record *plan.Record) []string {
	if step := record.Work.Step(); step == plan.RecallData || step == plan.Rebind {
		return []string{plan.Start, plan.Await}
	}
	return nil
}

// IgnoresHostLoss reports whether the loss of a host should start no recovery for a namespace, because there is
// nothing to recover or its current operation (record.Work) must finish first. primaryOff means that the host with the
// live data is known to be off.
func (Rules) IgnoresHostLoss(record *plan.Record, primaryOff bool) bool {
	work := record.Work
	switch {
	case record.Removed || record.HasNoClaimsLeft():
		return true
	case work == nil:
		return false
	case work.Verb == api.VerbVolumeUnprotect:
		// With a copy, the loss is handled as usual. Without one nothing can be recovered, so the unprotect goes on.
		return record.Copy == nil
	case work.Verb == api.VerbVolumeProtect:
		// The steps before CopyData replace PersistentVolumes. They need only the primary, and must not stop halfway
		// for the loss of another host.
		return !work.Reached(plan.CopyData) && !primaryOff
	}
	return false
}
