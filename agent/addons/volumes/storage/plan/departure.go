package plan

import (
	"cmp"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// A departure is a move that relevo begins by itself because the primary is about to stop, or the move back afterwards.
// Like any move it ends the pods before its last copy, so it loses nothing and needs no lease.

// Cause tells why a departure has begun. It is "" for all other work.
type Cause string

// The causes.
const (
	ForMaintenance Cause = "maintenance" // `relevo reboot` or `relevo update` is about to drain the primary
	ForDrain       Cause = "drain"       // somebody else has drained it
	ForShutdown    Cause = "shutdown"    // it shuts down without a drain, so the data moves only if it stays away
	ForReturn      Cause = "return"      // [Record.Home] takes pods again
)

// Overdue is the step in which a [ForShutdown] departure waits for its primary.
const Overdue = "overdue"

// ShutdownPatience is how long a host may stay away after a shutdown. Its own announcement has the same limit.
const ShutdownPatience = 10 * time.Minute

// Shutdown identifies one shutdown of the primary.
type Shutdown struct {
	Agent string    `json:"agent"` // the process tag of the agent that has stopped
	At    time.Time `json:"at"`
}

// CanMove reports whether a move may begin by itself now. The workload must be installed and meant to run. No update,
// change of claims or planned move may be unfinished, and any operation in progress must be safe to drop.
func (r *Record) CanMove() bool {
	work := r.Work
	changing := r.PendingRelease != nil || r.ClaimsChanging() || len(r.GatherRoute) > 0
	return r.ShouldRun() && r.hasRelease() && !changing && (work == nil || work.Verb == api.VerbAppCopy || work.OnlyAwaitsPods() || work.RestartsAfterMove())
}

// RestartsAfterMove reports whether the work, which may be nil, is about to start the pods that a failed move has stopped.
func (w *Work) RestartsAfterMove() bool {
	return w != nil && w.Verb == api.VerbAppMove && w.isRollback() && w.Done == 0 && w.Step() == Start
}

// IsBusy reports whether a departure has to wait for other work. Unlike a failover, it lets a requested copy finish.
func (r *Record) IsBusy() bool {
	return r.Work != nil && !r.Work.IsPrefetch() && !r.Work.OnlyAwaitsPods()
}

// BeginDeparture begins the move to the copy target, or with [ForReturn] to Home. ticket is a fresh ID for the work.
func (r *Record) BeginDeparture(rules Rules, cause Cause, ticket string) {
	switch cause {
	case ForReturn: // The pull also proves that the host starts pods again, before any is stopped.
		r.Begin(rules, api.VerbAppMove, r.Home, nil, ticket)
	case ForMaintenance:
		r.Begin(rules, api.VerbAppMove, r.CopyTarget, nil, ticket)
		if r.AutoFailover != nil && r.AutoFailover.Pulled == r.prefetchKey() {
			r.Work.Steps = slices.DeleteFunc(r.Work.Steps, func(step string) bool { return step == Pull })
		}
	default: // The pods are ending already, and the host will not wait long.
		r.beginMoveOfIdleData(r.CopyTarget, ticket)
	}
	r.Work.Cause = cause
}

// Park begins a [ForShutdown] departure: it makes a last copy, and then waits for the host.
func (r *Record) Park(rules Rules, shutdown Shutdown, ticket string) {
	r.BeginDeparture(rules, ForShutdown, ticket)
	r.Work.Steps = slices.Insert(r.Work.Steps, slices.Index(r.Work.Steps, Activate), Overdue)
	r.Work.Shutdown = shutdown
}

// IsParked reports whether the work, which may be nil, has made its last copy and waits for the primary.
func (w *Work) IsParked() bool { return w != nil && w.Step() == Overdue }

// YieldsToPrimary reports whether the work, which may be nil, ends if the primary is back from its shutdown.
func (w *Work) YieldsToPrimary() bool {
	return w != nil && w.Cause == ForShutdown && !w.Completed(Overdue)
}

// OverdueAt returns when a record that is parked stops waiting for its primary.
func (r *Record) OverdueAt() time.Time {
	patience := ShutdownPatience
	if r.AutoFailover != nil {
		patience = max(patience, r.AutoFailover.Wait)
	}
	return r.Work.Shutdown.At.Add(patience)
}

// IsDeparture reports whether the work, which may be nil, is a departure.
func (w *Work) IsDeparture() bool { return w != nil && w.Cause != "" }

// NeedsPrimary reports whether the work, which may be nil, is a move that has yet to finish its last copy.
func (w *Work) NeedsPrimary() bool { return w.Leaves() && slices.Contains(w.Steps[w.Done:], CopyData) }

// noteHome updates Home when the work has changed the primary. Any move but a departure settles where the data belongs.
func (r *Record) noteHome() {
	switch r.Work.Cause {
	case ForMaintenance, ForDrain:
		r.Home = cmp.Or(r.Home, r.Work.From)
	case ForShutdown:
	default:
		r.Home = Place{}
	}
	if r.Home.Host == r.Primary.Host {
		r.Home = Place{}
	}
	// The former primary has run the images. A pod that pulled them there could make the next `kubectl drain` fail.
	if r.Work.IsDeparture() && r.CopyTarget.Host == r.Work.From.Host {
		r.MarkImagesPulled()
	}
}
