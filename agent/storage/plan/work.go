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
	Commit   = "commit"   // makes [Work.Next] the release
	Start    = "start"    // lets the pods start on the primary
	Await    = "await"    // waits until they are ready
	Stop     = "stop"     // returns when no pod can write
	CopyData = "copy"     // copies the data to [Work.To]
	Back     = "back"     // overwrites the data with that copy
	Activate = "activate" // turns the copy on [Work.To] into that host's data
	Switch   = "switch"   // makes that host the primary
	Purge    = "purge"    // deletes the data on all hosts
	Forget   = "forget"   // deletes the record, and what is left in Kubernetes
)

// Begin gives the record new work for a verb. target and next may be zero; ticket is a fresh ID for the work.
func (r *Record) Begin(rules Rules, verb api.Verb, target Place, next *Release, ticket string) {
	r.setWork(&Work{Verb: verb, Steps: OperationOf(rules, verb).Steps, To: target, Next: next, Ticket: ticket})
	switch verb {
	case api.VerbAppStart, api.VerbAppRestore:
		r.Stopped = false
	case api.VerbAppStop:
		r.Stopped = true
	}
	rules.Begun(r)
}

// setWork replaces the work, clears the outcome of the last one, and notes the hosts that may get a directory.
func (r *Record) setWork(work *Work) {
	r.Work, r.Failed, r.Warnings = work, nil, nil
	r.Remember(r.On)
	r.Remember(r.Second)
	r.Remember(work.To)
}

// Advance notes the effect of the current step, which has succeeded, and goes to the next. After the last step the
// record has no work.
func (r *Record) Advance(rules Rules, now time.Time) {
	w := r.Work
	switch w.Step() {
	case Pull:
		if w.Prefetches() {
			r.MarkImagesPulled()
		}
	case Commit:
		r.Release, r.Removed, r.Half, w.Next = *w.Next, false, nil, nil
	case Switch:
		r.switchHost(now)
	}
	rules.StepDone(r)
	w.Done++
	if w.Done < len(w.Steps) {
		return
	}
	r.Work = nil
	if w.Undoes != "" {
		r.Failed = &api.AppFailure{Verb: w.Verb, Why: w.Undoes}
	}
}

func (r *Record) switchHost(now time.Time) {
	w, from, copied := r.Work, r.On, r.Copy.Copy
	r.On, r.Copy, r.CameBack, w.From = w.To, nil, nil, from
	r.Asides = slices.DeleteFunc(r.Asides, func(a Aside) bool { return a.Host == w.To.Host && a.Name == w.Aside })
	r.Retired(w.To.Host)
	if w.Verb == api.VerbAppRestore {
		r.Shrunk = nil
	}
	if w.Verb == api.VerbAppMove {
		r.staleOn(from, &copied)
		r.Copy = &Copy{from, copied}
	} else if from.Host != w.To.Host { // else a backup has replaced the data where it was
		r.staleOn(from, nil)
		if stale := &r.Stale[len(r.Stale)-1]; w.Lost || w.Verb == api.VerbLost {
			stale.Lost, stale.Replacement = true, &Copy{w.To, copied}
		}
		r.CameBack = &api.AppReturn{At: now, From: from.Host, Copied: copied.At, Lost: w.Heard}
	}
	if r.Second.Host == w.To.Host {
		r.Second, r.Chosen = from, r.Chosen && w.Verb == api.VerbAppMove
	}
}

// Cancel ends the work for the operator. A move that has switched already moves back, with what was written since.
func (r *Record) Cancel(rules Rules, why string) {
	w := r.Work
	if w.Verb != api.VerbAppMove || !w.Completed(Switch) || w.From.Host == "" {
		r.Fail(rules, why)
		return
	}
	r.Gather = nil
	r.Work = &Work{Verb: w.Verb, Steps: []string{CopyData, Stop, CopyData, Activate, Switch, Start, Await}, Ticket: w.Ticket, To: w.From, Undoes: why}
}

// switches reports whether the work is still to give the data another place.
func (w *Work) switches() bool { return slices.Contains(w.Steps, Switch) && !w.Completed(Switch) }

// Fail notes that the current step has failed. It replaces the work by its rollback, or ends it if there is none.
func (r *Record) Fail(rules Rules, why string) {
	w := r.Work
	rollback := r.rollbackSteps(rules)
	if w.Undoes != "" && w.Reached(Start) {
		why = w.Undoes + "; and as it was before it does not come up either: " + why
	} else if w.Undoes != "" {
		why = w.Undoes + "; the way back has failed, too: " + why
	}
	r.Gather = nil
	if w.Reached(Activate) && !w.Completed(Switch) { // The target may have data that will never be used.
		r.staleOn(w.To, nil)
	}
	if rollback == nil {
		r.Work = nil
		r.Failed = &api.AppFailure{Verb: w.Verb, Why: why, Switched: w.Completed(Switch) && w.Undoes == ""}
		return
	}
	r.Work = &Work{Verb: w.Verb, Steps: rollback, Ticket: w.Ticket, Next: w.Next, To: w.To, Undoes: why}
	r.Failed = nil
}

// rollbackSteps returns the steps that undo the work after its current step has failed, or nil if there are none.
func (r *Record) rollbackSteps(rules Rules) []string {
	w := r.Work
	if w.Undoes != "" {
		// A rollback is not undone. But one that has stopped the pods to move them back starts them again.
		if w.switches() && w.Reached(Stop) && !w.Reached(Start) {
			return []string{Start}
		}
		return nil
	}
	if own := rules.Rollback(r); own != nil {
		return own
	}
	switch {
	case w.Completed(Switch): // The data has moved, and stays there.
		return nil
	case w.Automatic() && w.Reached(Stop): // A deleted pod may still run, and must end before another gets its data.
		return []string{Settle, Start}
	case w.Automatic():
		return []string{Start}
	case !w.Reached(Stop): // The pods still run.
		return nil
	case r.Half != nil: // The data may be that of the new release, which the old one must not get.
		return nil
	case w.Verb == api.VerbLost: // The pods start if the primary returns.
		return []string{Start}
	case slices.Contains(w.Steps, Start):
		return []string{Start, Await}
	}
	return nil
}

// Hosts tells what is known of the hosts, by name.
type Hosts struct {
	Alive map[string]bool // gossip hears it
	// Off means that it is silent, and that a fence device or a person says that it is off. Only that is proof that no
	// container writes there: they outlive a kubelet that is cut off.
	Off map[string]bool
}

// React fails work that needs a host which is off, and recovers from the copy if the primary is off. It reports
// whether it has changed the record. ticket is a fresh ID for new work.
func (r *Record) React(rules Rules, hosts Hosts, ticket string) bool {
	w := r.Work
	primaryOff := hosts.Off[r.On.Host]
	if rules.IgnoresHostLoss(r, primaryOff) {
		return false
	}
	goingForward := w != nil && w.Undoes == ""
	needsTarget := goingForward && w.To.Host != r.On.Host && !w.Reached(Start)
	if needsTarget && hosts.Off[w.To.Host] {
		r.Fail(rules, w.To.Host+" is off")
		return true
	}
	recovering := w != nil && (w.Verb == api.VerbLost || w.Verb == api.VerbAppRestore) && !w.Completed(Switch)
	if !primaryOff || recovering {
		return false
	}
	installing := r.Release.Number == 0 || w != nil && w.Next != nil && OperationOf(rules, w.Verb).Installs
	if !installing && r.Copy != nil && hosts.Alive[r.Copy.Place.Host] {
		if w != nil && w.Verb == api.VerbAppMove && w.switches() {
			ticket = w.Ticket // The move may have activated the copy already.
		}
		r.Begin(rules, api.VerbLost, r.Copy.Place, nil, ticket)
		return true
	}
	if goingForward && w.Verb != api.VerbAppStop {
		r.Fail(rules, r.On.Host+" is off")
		return true
	}
	return false
}
