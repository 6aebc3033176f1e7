package plan

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// The steps that storage runs or has to recognise. [Rules] add others. Records store these names, and each step may be
// repeated. Start and Await start no pod of a workload that is stopped or removed.
const (
	Pull     = "pull"     // fetches the images, before anything else is changed
	Commit   = "commit"   // makes [Work.NextRelease] the release
	Start    = "start"    // lets the pods start on the primary
	Await    = "await"    // waits until they are ready
	Stop     = "stop"     // returns when no pod can write
	CopyData = "copy"     // copies the data to [Work.Target]
	Back     = "back"     // overwrites the data with that copy
	Activate = "activate" // turns the copy on [Work.Target] into that host's data
	Switch   = "switch"   // makes that host the primary
	Discard  = "discard"  // deletes [Work.Discards]
	Purge    = "purge"    // deletes the data on all hosts
	Forget   = "forget"   // deletes the record, and what is left in Kubernetes
)

// Begin gives the record new work for a verb. target and next may be zero; ticket is a fresh ID for the work.
func (r *Record) Begin(rules Rules, verb api.Verb, target Place, next *Release, ticket string) {
	r.setWork(&Work{
		Verb:        verb,
		Steps:       OperationOf(rules, verb).Steps,
		Target:      target,
		NextRelease: next,
		Ticket:      ticket,
	})
	switch verb {
	case api.VerbAppStart, api.VerbAppRestore:
		r.Stopped = false
	case api.VerbAppStop:
		r.Stopped = true
	}
	rules.Begun(r) // The kind of workload may adjust the record and the steps.
}

// setWork replaces the work, clears the outcome of the last one, and notes the hosts that may get a directory.
func (r *Record) setWork(work *Work) {
	r.Work = work
	r.Failed = nil
	r.Warnings = nil
	r.DeclaredOff = ""
	r.AddPlace(r.Primary)
	r.AddPlace(r.CopyTarget)
	r.AddPlace(work.Target)
}

// Advance notes the effect of the current step, which has succeeded, and goes to the next. After the last step the
// record has no work.
func (r *Record) Advance(rules Rules, now time.Time) {
	work := r.Work
	switch work.Step() {
	case Pull:
		if work.IsPrefetch() { // It has fetched the images on the copy target, ahead of a failover.
			r.MarkImagesPulled()
		}
	case Commit: // The new release becomes the installed one, also of an application that had been removed.
		r.Release = *work.NextRelease
		r.Removed = false
		r.PendingRelease = nil
		work.NextRelease = nil
	case Switch:
		r.switchPrimary(now)
		r.noteWayBack()
		r.noteHome()
	case Await:
		r.ReturnTo = Place{}
	}
	rules.StepDone(r)
	work.Done++
	if work.Done < len(work.Steps) {
		return
	}
	r.Work = nil
	if work.isRollback() { // The rollback has succeeded, but the operation that it undid has failed.
		r.Failed = &api.AppFailure{Verb: work.Verb, Why: work.RollbackReason}
	}
	if work.Onward.Host != "" {
		r.beginMoveOfIdleData(work.Onward, work.Ticket)
		r.Work.Continues = len(work.Steps)
	}
}

// switchPrimary makes the work's target the primary. After a move the old primary's data becomes the copy. After a
// restore or a loss it is to be set aside, since it may have writes that the new data lacks.
func (r *Record) switchPrimary(now time.Time) {
	work := r.Work
	from := r.Primary
	copied := r.Copy.Copy // The previous step, Activate, has turned this copy into the target's data.
	r.noteMove(now, copied.At)
	r.Primary = work.Target
	r.DeclaredOff = ""
	r.Copy = nil
	r.LastRecovery = nil
	work.From = from
	// If set-aside data was restored, it is the live data now.
	r.Asides = slices.DeleteFunc(r.Asides, func(a Aside) bool { return a.Host == work.Target.Host && a.Name == work.Aside })
	r.ClearStale(work.Target.Host)
	if work.Verb == api.VerbAppRestore {
		// These warnings were about the data that is now replaced.
		r.Shrunk = nil
		r.Dispute = nil
	}
	if work.Verb == api.VerbAppMove {
		r.markStale(from, &copied)
		r.Copy = &Copy{Place: from, Copy: copied}
	} else if from.Host != work.Target.Host { // else a backup has replaced the data where it was
		r.markForSetAside(from)
		// A lost primary may have writes that were never copied. In the Stale entry that markForSetAside has just
		// appended, note which copy replaced the data, so that the two can be compared when that host returns.
		if stale := &r.Stale[len(r.Stale)-1]; work.PrimaryWasOff || work.Verb == api.VerbLost {
			stale.HasLostWrites = true
			stale.Replacement = &Copy{Place: work.Target, Copy: copied}
		}
		r.LastRecovery = &api.AppReturn{
			At:     now,
			From:   from.Host,
			Copied: copied.At,
			Lost:   work.LastHeard,
			Aside:  RestorePoint{Aside: work.Aside}.WasSetAside(),
		}
	}
	if r.CopyTarget.Host == work.Target.Host { // The two hosts swap their roles.
		r.CopyTarget = from
		// A pinned target is one that the operator has chosen. Only a planned move passes that on to the old primary.
		if r.CopyTargetPinned && work.Verb != api.VerbAppMove {
			r.CopyTargetPinned = false
			r.Warnings = append(r.Warnings, CopyOnEnds(work.Target.Host))
		}
	}
}

// Cancel aborts the work at an operator's request, by treating it as failed. The exception is a move that has already
// changed the primary: it is replaced by a move back, which keeps the writes made since.
func (r *Record) Cancel(rules Rules, why string) {
	work := r.Work
	if !work.CanMoveBack() {
		r.Fail(rules, why)
		return
	}
	r.GatherRoute = nil // Drop the further moves that were to follow.
	r.Work = &Work{
		Verb:           work.Verb,
		Steps:          []string{CopyData, Stop, CopyData, Activate, Switch, Start, Await},
		Ticket:         work.Ticket,
		Target:         work.From,
		RollbackReason: why,
	}
}

// CanMoveBack reports whether the work is a move that has changed the primary, and has noted the old one in From.
func (w *Work) CanMoveBack() bool {
	return w.Verb == api.VerbAppMove && w.Completed(Switch) && w.From.Host != ""
}

// switchPending reports whether the work will change the primary, and has not done so yet.
func (w *Work) switchPending() bool { return slices.Contains(w.Steps, Switch) && !w.Completed(Switch) }

// Fail notes that the current step has failed. It replaces the work by its rollback, or ends it if there is none.
func (r *Record) Fail(rules Rules, why string) {
	work := r.Work
	rollback := r.rollbackSteps(rules)
	// If the work is itself a rollback, report both failures. A rollback that has reached Start has undone the changes,
	// and has failed only to start the pods.
	if work.isRollback() && work.Reached(Start) {
		why = work.RollbackReason + "; it does not start after the rollback either: " + why
	} else if work.isRollback() {
		why = work.RollbackReason + "; the rollback has failed, too: " + why
	}
	// Drop the further moves that were to follow.
	r.GatherRoute = nil
	if work.Cause == ForReturn { // Each further attempt could stop the pods again.
		r.Home = Place{}
	}
	// Activate turns the target's copy into live data, and Switch then makes the target the primary. A failure between
	// the two may leave data there that will never be used.
	if work.Reached(Activate) && !work.Completed(Switch) {
		r.markForSetAside(work.Target)
	}
	if rollback == nil {
		r.Work = nil
		dataMoved := work.Completed(Switch) && !work.isRollback()
		r.Failed = &api.AppFailure{Verb: work.Verb, Why: why, Switched: dataMoved}
		return
	}
	r.Work = &Work{
		Verb:           work.Verb,
		Steps:          rollback,
		Ticket:         work.Ticket,
		NextRelease:    work.NextRelease,
		Target:         work.Target,
		RollbackReason: why,
	}
	r.Failed = nil // Advance reports the failure when the rollback ends.
}

// rollbackSteps returns the steps that undo the work after its current step has failed, or nil if there are none.
// Unless rules has its own rollback, undoing only means restarting the pods that the work has stopped. Work that moves
// data ends the pods (Stop), changes the primary (Switch), starts the pods (Start) and waits for them (Await), in this
// order. Reached includes the failed step; Completed does not.
func (r *Record) rollbackSteps(rules Rules) []string {
	work := r.Work
	if work.isRollback() {
		// A failed rollback is not itself undone. But the rollback of a cancelled move is a move back: if that has
		// stopped the pods and not yet changed the primary, restart them on the present primary.
		if work.switchPending() && work.Reached(Stop) && !work.Reached(Start) {
			return []string{Start}
		}
		return nil
	}
	if own := rules.Rollback(r); own != nil {
		return own
	}
	switch {
	case work.Completed(Switch): // The data has moved, and stays there.
		return nil
	case work.IsAutoFailover() && work.Reached(Stop):
		// The force-deleted pods may still run on the primary. Settle waits for their end before new pods start there.
		return []string{Settle, Start}
	case work.IsAutoFailover(): // No pod was deleted. There is no Await, since the primary may stay away.
		return []string{Start}
	case !work.Reached(Stop): // The pods still run.
		return nil
	case r.PendingRelease != nil: // The new release may have changed the data, so the old release must not start on it.
		return nil
	case work.Verb == api.VerbLost: // The pods start if the primary returns.
		return []string{Start}
	case work.IsDeparture() && work.Cause != ForReturn: // The primary takes no pods now, so there is nothing to await.
		return []string{Start}
	case slices.Contains(work.Steps, Start): // The pods were to be stopped only for a while.
		return []string{Start, Await}
	}
	return nil
}

// HostStates tells what is known of the hosts, by name.
type HostStates struct {
	Alive map[string]bool // gossip hears it
	// Off means that it is silent, and that a fence device or a person says that it is off. Only that is proof that no
	// container writes there: they outlive a kubelet that is cut off.
	Off map[string]bool
	// DiskFailed means that it is alive, but can neither run steps nor keep data.
	DiskFailed map[string]bool
}

// Usable reports whether a host is alive, and has a disk that works.
func (h HostStates) Usable(host string) bool { return h.Alive[host] && !h.DiskFailed[host] }

// workNeedsTarget reports whether the work still depends on a target other than the primary. All steps that send data
// to the target or activate it there come before the step Start, which starts the pods.
func (r *Record) workNeedsTarget() bool {
	return r.Work.Target.Host != r.Primary.Host && !r.Work.Reached(Start)
}

// beginRecovery replaces any work by that of `relevo lost`, which starts the workload on the host with its copy. ticket
// is a fresh ID for the work.
func (r *Record) beginRecovery(rules Rules, ticket string) {
	// An interrupted move may have turned that copy into live data already. The host recognises this by the move's
	// ticket, so reusing the ticket keeps it from setting that data aside and activating a copy again.
	if work := r.Work; work != nil && work.Verb == api.VerbAppMove && work.switchPending() {
		ticket = work.Ticket
	}
	r.Begin(rules, api.VerbLost, r.Copy.Place, nil, ticket) // nil: the release stays the same.
	r.DeclaredOff = r.Primary.Host
}

// HandleHostsOff reacts to hosts that are known to be off, and reports whether it has changed the record. If the work
// still needs a target that is off, the work fails. If the primary is off, a recovery on the host with the copy
// replaces the work; if no recovery is possible, the work fails. ticket is a fresh ID for the recovery.
func (r *Record) HandleHostsOff(rules Rules, hosts HostStates, ticket string) bool {
	work := r.Work
	primaryOff := hosts.Off[r.Primary.Host]
	if rules.IgnoresHostLoss(r, primaryOff) {
		return false
	}
	goingForward := work != nil && !work.isRollback()
	if goingForward && r.workNeedsTarget() && hosts.Off[work.Target.Host] {
		r.Fail(rules, work.Target.Host+" is off")
		return true
	}
	// A recovery or restore is already replacing the primary, until its step Switch makes the new host the primary.
	recovering := work != nil && (work.Verb == api.VerbLost || work.Verb == api.VerbAppRestore) && !work.Completed(Switch)
	if recovering && len(work.Recalls) > 0 { // It may restore on the primary itself.
		recovering = work.switchPending()
	}
	if !primaryOff || recovering {
		return false
	}
	// An unfinished install has no committed release that could be started on another host.
	installing := !r.hasRelease() || (work != nil && work.NextRelease != nil && OperationOf(rules, work.Verb).Installs)
	if !installing && r.Copy != nil && hosts.Usable(r.Copy.Place.Host) {
		r.beginRecovery(rules, ticket)
		return true
	}
	// No recovery is possible, so fail the work. A stop can finish without the primary.
	if goingForward && work.Verb != api.VerbAppStop {
		r.Fail(rules, r.Primary.Host+" is off")
		return true
	}
	return false
}
