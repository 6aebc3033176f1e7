package plan

import (
	"slices"

	"relevo.dev/relevo/agent/api"
)

// noteWayBack updates ReturnTo when the work has changed the primary.
func (r *Record) noteWayBack() {
	work := r.Work
	if work.Verb != api.VerbLost || r.ReturnTo.Host == r.Primary.Host {
		r.ReturnTo = Place{}
	} else { // This ends the way back to a host that was lost before: only work.From knows whether its copy was used.
		r.ReturnTo = work.From
		r.ReturnAside = ""
	}
	if work.Returns {
		r.LastRecovery = nil // No write is missing.
		r.Warnings = []string{"its pods did not start on " + work.From.Host + ", so it has returned to " + r.Primary.Host}
	}
}

// CanReturn reports whether the record allows the return to the host in ReturnTo: that host has set its data aside,
// and no other change is under way.
func (r *Record) CanReturn() bool {
	return r.ReturnTo.Host != "" &&
		r.ShouldRun() &&
		(r.Work == nil || r.Work.OnlyAwaitsPods()) &&
		r.PendingRelease == nil &&
		!r.ClaimsChanging() &&
		!slices.ContainsFunc(r.Stale, func(s StaleData) bool { return s.Place.Host == r.ReturnTo.Host }) &&
		!slices.ContainsFunc(r.Asides, Aside.Uncompared)
}

// BeginReturn begins to undo a failover after which nothing has run, for a record that [Record.CanReturn]. If the
// former host has nothing newer, or the owner has given that up, the present data moves there.
func (r *Record) BeginReturn(rules Rules, ticket string) {
	i := slices.IndexFunc(r.Asides, func(a Aside) bool { return a.Host == r.ReturnTo.Host && a.Name == r.ReturnAside })
	if i >= 0 {
		r.Begin(rules, api.VerbAppRestore, r.ReturnTo, nil, ticket)
		r.Work.Aside = r.ReturnAside
	} else {
		r.beginMoveOfIdleData(r.ReturnTo, ticket)
	}
	r.Work.Returns = true
}

// ContinueTo makes a restore that has just begun end before it starts the pods, and then move the data to a place.
func (w *Work) ContinueTo(place Place) {
	w.Steps = w.Steps[:slices.Index(w.Steps, Start)]
	w.Onward = place
}

// beginMoveOfIdleData begins a move of data that no pod uses. It pulls no image first, since no pod is stopped.
func (r *Record) beginMoveOfIdleData(to Place, ticket string) {
	r.setWork(&Work{Verb: api.VerbAppMove, Steps: idleMoveSteps(), Target: to, Ticket: ticket})
}

func idleMoveSteps() []string { return []string{Stop, CopyData, Activate, Switch, Start, Await} }
