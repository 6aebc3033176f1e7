// Package plan decides what is done with an application: which steps an order takes, what follows a failure or the
// loss of a host, and which host fits. It has no I/O, no clock and no goroutine.
package plan

import (
	"encoding/json"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// Record is all that relevo knows of one workload: an application, or a protected namespace or service. It is stored in a
// ConfigMap that only the master writes, so the next master continues any work at the step that it had reached.
type Record struct {
	Name    string  `json:"name"`
	Release Release `json:"release"` // Number 0 = it has never been applied
	// PendingRelease is the release of an update that is neither committed nor rolled back. It may have changed the data.
	PendingRelease *Release `json:"half,omitempty"`
	Stopped        bool     `json:"stopped,omitempty"`
	Removed        bool     `json:"removed,omitempty"`

	Primary          Place         `json:"on"`                    // the only host whose data counts
	CopyTarget       Place         `json:"second,omitzero"`       // gets the copies; the manual calls it the second host
	CopyTargetPinned bool          `json:"chosen,omitempty"`      // an operator has named CopyTarget
	CopyInterval     time.Duration `json:"every"`                 // see [Record.Interval]
	ShortInterval    time.Duration `json:"every_short,omitempty"` // one under a minute; stored records have it under a key of its own
	Copy             *Copy         `json:"copy,omitempty"`        // the newest copy outside the primary
	Places           []Place       `json:"places"`                // all that may have a directory of it
	Stale            []StaleData   `json:"stale,omitempty"`
	Asides           []Aside       `json:"asides,omitempty"`
	AsideOn          []string      `json:"aside_on,omitempty"` // the hosts that have put data aside, decided on or not
	Shrunk           *Shrunk       `json:"shrunk,omitempty"`
	Dispute          *Dispute      `json:"dispute,omitempty"`
	// InPlace allows a return after a loss to delete the older copies, if it has no room otherwise.
	InPlace      bool                 `json:"in_place,omitempty"`
	AutoFailover *AutoFailover        `json:"auto_failover,omitempty"` // nil = a lost host is waited for
	Pulls        map[string]ImagePull `json:"pulls,omitempty"`         // the last on each host
	// ReturnTo is the lost host, for as long as the copy that has replaced its data is not known to be used.
	ReturnTo    Place  `json:"return_to,omitzero"`
	ReturnAside string `json:"return_aside,omitempty"` // the name under which that host has set its data aside
	// Home is the host that the workload has left for a planned stop. It returns when that host takes pods again.
	Home Place `json:"home,omitzero"`
	// DeclaredOff is the primary from which a recovery has begun, until that host is back with its data.
	DeclaredOff string `json:"declared_off,omitempty"`

	Claims       []Claim       `json:"claims,omitempty"` // of a protected namespace
	FormerClaims []FormerClaim `json:"former,omitempty"`
	Excluded     []string      `json:"excluded,omitempty"` // patterns of claims that are left as they are
	// GatherRoute has the hosts that the data still moves to, in turn. The claims on each join it there.
	GatherRoute     []string `json:"gather,omitempty"`
	FinalCopyTarget Place    `json:"last_second,omitzero"` // gets the copies after these moves
	Unprotecting    bool     `json:"unprotecting,omitempty"`
	// Inherits has the claims that a service is taking over from the record of its namespace.
	Inherits []string  `json:"inherits,omitempty"`
	SplitAt  time.Time `json:"split_at,omitzero"` // the namespace's copies until then have its claims

	Work         *Work           `json:"work,omitempty"`
	Failed       *api.AppFailure `json:"failed,omitempty"`
	LastRecovery *api.AppReturn  `json:"came_back,omitempty"`
	Warnings     []string        `json:"warnings,omitempty"` // of the last work
	Moves        []api.Move      `json:"moves,omitempty"`    // newest first
}

// Release is one installed version of an application: its source directory with the operator's settings. Its Kubernetes
// objects are stored in a Secret named after Number.
type Release struct {
	Number  int          `json:"number"`
	Info    api.AppInfo  `json:"info"`
	Sum     string       `json:"sum"` // of the directory
	Own     bool         `json:"own,omitempty"`
	Data    steps.Layout `json:"data"`
	Level   string       `json:"level"`
	Address Address      `json:"address"`
}

// Place is a host, and a disk on it, that stores a workload's data or copies.
type Place struct {
	Host string `json:"board"`
	Node string `json:"node"` // in Kubernetes
	Disk string `json:"disk,omitempty"`
}

// Copy describes one copy of the data, and where it is stored.
type Copy struct {
	Place Place `json:"place"`
	steps.Copy
}

// StaleData is the data on a former primary. It is taken out of use as soon as that host answers.
type StaleData struct {
	Place         Place       `json:"place"`
	EqualCopy     *steps.Copy `json:"same,omitempty"` // it equals this copy, so it becomes one; nil = it is put aside
	HasLostWrites bool        `json:"lost,omitempty"` // it has the writes since the copy that has replaced it
	// Replacement is that copy.
	Replacement *Copy `json:"replacement,omitempty"`
}

// Aside is data that a lost host has brought back, and that the operator has not decided on.
type Aside struct {
	Host string `json:"host"`
	Name string `json:"name"`
	// Replacement is the copy that has taken its place, until the two have been compared.
	Replacement *Copy `json:"replacement,omitempty"`
}

// Uncompared reports whether the set-aside data has yet to be compared with the copy that replaced it.
func (a Aside) Uncompared() bool { return a.Replacement != nil }

// Work is an operation in progress: its steps, and how many of them are done.
type Work struct {
	Verb          api.Verb       `json:"verb"`
	Steps         []string       `json:"steps"`
	Done          int            `json:"done"`
	Ticket        string         `json:"ticket"`
	NextRelease   *Release       `json:"next,omitempty"`        // until it is committed
	Target        Place          `json:"to,omitzero"`           // gets the copies of this work, and the application if that moves
	From          Place          `json:"from,omitzero"`         // had the data before Switch
	PrimaryWasOff bool           `json:"lost,omitempty"`        // that host was off when the work began
	LastHeard     time.Time      `json:"heard,omitzero"`        // when its lease was last renewed; see [Work.IsAutoFailover]
	DiskFailed    bool           `json:"disk_failed,omitempty"` // that host answers, and surrenders its lease
	Ordered       bool           `json:"ordered,omitempty"`     // by `relevo lost`, although it runs like an automatic failover
	Backup        *api.AppBackup `json:"backup,omitempty"`      // a restore takes its data, in the place of a copy
	Source
	Recalls     []Recall `json:"recalls,omitempty"`
	Discards    []Aside  `json:"discards,omitempty"`     // what the step Discard deletes
	AcceptEmpty bool     `json:"accept_empty,omitempty"` // the operator has emptied the data on purpose
	AcceptLoss  bool     `json:"accept_loss,omitempty"`  // the operator keeps the present data; see [Record.SettlesDispute]
	// Onward is where the data moves next, because the pods cannot run on Target.
	Onward  Place `json:"onward,omitzero"`
	Returns bool  `json:"returns,omitempty"` // see [Record.BeginReturn]
	// Continues is how many steps the restore has had of which this move is the rest; see Onward.
	Continues int      `json:"continues,omitempty"`
	Cause     Cause    `json:"cause,omitempty"`
	Shutdown  Shutdown `json:"shutdown,omitzero"` // with [ForShutdown]
	// RollbackReason is why the operation has failed. If it is set, Steps are those of the rollback.
	RollbackReason string `json:"undoes,omitempty"`
}

// Source tells what the step Activate takes.
type Source struct {
	Number  int    `json:"number,omitempty"`   // of a generation; 0 = the newest
	Aside   string `json:"aside,omitempty"`    // data that is not in use, in the place of a generation
	InPlace bool   `json:"in_place,omitempty"` // the plan has said that the older copies may be deleted
}

// Shrunk notes that the data has lost most of its size from one copy to the next.
type Shrunk struct {
	At     time.Time `json:"at"`
	Before string    `json:"before"` // the name of the earlier copy
}

// EmptiedSince reports whether the data was found emptied after a time, and the owner has not decided on that.
func (r *Record) EmptiedSince(at time.Time) bool { return r.Shrunk != nil && r.Shrunk.At.After(at) }

// Step returns the current step: the first that is not done.
func (w *Work) Step() string { return w.Steps[w.Done] }

// Reached reports whether a step has begun.
func (w *Work) Reached(step string) bool { return slices.Contains(w.Steps[:w.Done+1], step) }

// Completed reports whether a step is among those that are done.
func (w *Work) Completed(step string) bool { return slices.Contains(w.Steps[:w.Done], step) }

// Progress describes the work as its owner has ordered it: a restore that moves the data on its way is one operation.
func (w *Work) Progress() api.AppWork {
	progress := api.AppWork{
		Verb:    w.Verb,
		Step:    w.Step(),
		Done:    w.Continues + w.Done,
		Steps:   w.Continues + len(w.Steps),
		Undoing: w.isRollback(),
	}
	if w.Onward.Host != "" {
		progress.Steps += len(idleMoveSteps())
	}
	if w.Continues > 0 || len(w.Recalls) > 0 {
		progress.Verb = api.VerbAppRestore
	}
	return progress
}

// isRollback reports whether the operation has failed or was cancelled, so that its steps now undo it.
func (w *Work) isRollback() bool { return w.RollbackReason != "" }

// CanCancel reports whether an operator may cancel the work now. Copies and operations that start pods can always be
// cancelled, other operations from their step CancelableFrom on, and rollbacks never.
func (w *Work) CanCancel(rules Rules) bool {
	if w.isRollback() {
		return false
	}
	if len(w.Recalls) > 0 { // A pod must not start while its directory is replaced.
		return w.Step() != RecallData && w.Step() != Rebind
	}
	return slices.Contains(w.Steps, Start) ||
		w.Verb == api.VerbAppCopy ||
		w.Reached(OperationOf(rules, w.Verb).CancelableFrom)
}

// OnlyAwaitsPods reports whether all is done but the wait for the pods, so that other work may replace it.
func (w *Work) OnlyAwaitsPods() bool { return w.Step() == Await && w.Done == len(w.Steps)-1 }

// CopiesForWork reports whether a copy that is made now belongs to an operation. Scheduled copies go on while one only
// waits for its pods.
func (r *Record) CopiesForWork() bool { return r.Work != nil && !r.Work.OnlyAwaitsPods() }

// hasRelease reports whether a first install has been committed. Releases are numbered from 1.
func (r *Record) hasRelease() bool { return r.Release.Number != 0 }

// DisplayRelease returns the release to show to users: the committed one, or during a first install the new one.
func (r *Record) DisplayRelease() Release {
	if !r.hasRelease() && r.Work != nil && r.Work.NextRelease != nil {
		return *r.Work.NextRelease
	}
	return r.Release
}

// ShouldRun reports whether the workload should have pods.
func (r *Record) ShouldRun() bool { return !r.Stopped && !r.Removed && !r.HasNoClaimsLeft() }

// WantsCopies reports whether the data gets scheduled copies. They pause while an unfinished update (PendingRelease)
// may have changed the data, or claims are being moved out of it: a copy of that state would displace the good one.
func (r *Record) WantsCopies() bool {
	return !r.Removed && r.PendingRelease == nil && !r.HasNoClaimsLeft() && !r.HasLeavingClaims()
}

// Valid reports whether a decoded record is consistent: it has a primary and a copy interval of at least a minute, and
// any work has a current step with the fields that this step reads.
func (r *Record) Valid() bool {
	if r.CopyInterval < time.Minute || r.Primary.Host == "" {
		return false
	}
	work := r.Work
	switch {
	case work == nil:
		return true
	case work.Done < 0 || work.Done >= len(work.Steps):
		return false
	case work.Step() == Commit: // It installs NextRelease.
		return work.NextRelease != nil
	case work.Step() == Switch: // It notes which copy has become the data.
		return r.Copy != nil
	}
	return true
}

// Need returns what the workload needs of a host. The size of its data is taken from the last copy.
func (r *Record) Need() Need {
	if r.Copy == nil {
		return Need{AppInfo: r.Release.Info}
	}
	return Need{AppInfo: r.Release.Info, Size: r.Copy.Size}
}

// PlacesInUse returns the primary, the copy target and the target of the current work, as far as they are set.
func (r *Record) PlacesInUse() []Place {
	places := []Place{r.Primary, r.CopyTarget}
	if r.Work != nil {
		places = append(places, r.Work.Target)
	}
	return slices.DeleteFunc(places, func(p Place) bool { return p.Host == "" })
}

// AddPlace notes that a host may get a directory of the workload. It replaces an earlier entry for that host.
func (r *Record) AddPlace(place Place) {
	if place.Host != "" {
		r.Places = append(slices.DeleteFunc(r.Places, func(o Place) bool { return o.Host == place.Host }), place)
	}
}

// HasPlace reports whether a host may have a directory of the application.
func (r *Record) HasPlace(host string) bool {
	return slices.ContainsFunc(r.Places, func(p Place) bool { return p.Host == host })
}

// Releases returns the releases whose objects may exist in Kubernetes: the committed one, and a new or pending one.
func (r *Record) Releases() []*Release {
	next := r.PendingRelease // of an unfinished update, or nil
	if r.Work != nil && r.Work.NextRelease != nil {
		next = r.Work.NextRelease
	}
	if next == nil {
		return []*Release{&r.Release}
	}
	return []*Release{&r.Release, next}
}

// Disk returns the disk on which a host keeps the workload's directory, or "" for the default location.
func (r *Record) Disk(host string) string {
	for _, place := range r.Places {
		if place.Host == host {
			return place.Disk
		}
	}
	return ""
}

// ClearStale notes that a host has no stale data any more.
func (r *Record) ClearStale(host string) {
	r.Stale = slices.DeleteFunc(r.Stale, func(s StaleData) bool { return s.Place.Host == host })
}

// markStale notes that the data at a place is out of date. equalCopy is a copy with the same content, or nil.
func (r *Record) markStale(place Place, equalCopy *steps.Copy) {
	r.ClearStale(place.Host)
	r.Stale = append(r.Stale, StaleData{Place: place, EqualCopy: equalCopy})
}

// markForSetAside notes that the data at a place is out of date and equals no copy. It is set aside, and not deleted,
// as soon as its host answers.
func (r *Record) markForSetAside(place Place) { r.markStale(place, nil) }

// Clone returns a deep copy of the record.
func (r *Record) Clone() Record {
	// Neither call can fail: the record came from JSON.
	var clone Record
	text, _ := json.Marshal(r)
	_ = json.Unmarshal(text, &clone)
	return clone
}
