// Package plan decides what is done with an application: which steps an order takes, what follows a failure or the
// loss of a host, and which host fits. It has no I/O, no clock and no goroutine.
package plan

import (
	"encoding/json"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage/steps"
)

// Record is all that relevo knows of an application. It lies in its namespace, and only the master writes it. So the
// next master goes on with any work, at the step that it had reached.
type Record struct {
	Name    string  `json:"name"`
	Release Release `json:"release"` // Number 0 = it has never been applied
	// Half is a release that may have been applied and have opened the data, and is neither committed nor taken back.
	Half    *Release `json:"half,omitempty"`
	Stopped bool     `json:"stopped,omitempty"`
	Removed bool     `json:"removed,omitempty"`

	On     Place         `json:"on"`               // the only host whose data counts
	Second Place         `json:"second,omitzero"`  // gets the copies
	Chosen bool          `json:"chosen,omitempty"` // a person has named Second
	Every  time.Duration `json:"every"`
	Copy   *Copy         `json:"copy,omitempty"` // the newest on another host than On
	Places []Place       `json:"places"`         // all that may have a directory of it
	Stale  []Stale       `json:"stale,omitempty"`
	Asides []Aside       `json:"asides,omitempty"`
	Shrunk *Shrunk       `json:"shrunk,omitempty"`
	// InPlace allows a return after a loss to delete the older copies, if it has no room otherwise.
	InPlace bool  `json:"in_place,omitempty"`
	Auto    *Auto `json:"auto_failover,omitempty"` // nil = a lost host is waited for

	Claims   []Claim  `json:"claims,omitempty"` // of a protected namespace
	Former   []Former `json:"former,omitempty"`
	Excluded []string `json:"excluded,omitempty"` // patterns of claims that are left as they are
	// Gather has the hosts that the data still moves to, in turn. The claims on each join it there.
	Gather       []string `json:"gather,omitempty"`
	LastSecond   Place    `json:"last_second,omitzero"` // gets the copies after these moves
	Unprotecting bool     `json:"unprotecting,omitempty"`

	Work     *Work           `json:"work,omitempty"`
	Failed   *api.AppFailure `json:"failed,omitempty"`
	CameBack *api.AppReturn  `json:"came_back,omitempty"`
	Warnings []string        `json:"warnings,omitempty"` // of the last work
}

// Release is one folder with one set of answers. Its objects lie in a Secret with its number.
type Release struct {
	Number  int          `json:"number"`
	Info    api.AppInfo  `json:"info"`
	Sum     string       `json:"sum"` // of the folder
	Own     bool         `json:"own,omitempty"`
	Data    steps.Layout `json:"data"`
	Level   string       `json:"level"`
	Address Address      `json:"address"`
}

// Place is where data or copies lie.
type Place struct {
	Host string `json:"board"`
	Node string `json:"node"` // in Kubernetes
	Disk string `json:"disk,omitempty"`
}

// Copy is a generation, with its place.
type Copy struct {
	Place Place `json:"place"`
	steps.Copy
}

// Stale is data that counts no more. It is taken out of use as soon as its host answers.
type Stale struct {
	Place Place       `json:"place"`
	Same  *steps.Copy `json:"same,omitempty"` // it equals this copy, so it becomes one; nil = it is put aside
	Lost  bool        `json:"lost,omitempty"` // it has the writes since the copy that has replaced it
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

// Uncompared reports whether it may still turn out to have nothing new.
func (a Aside) Uncompared() bool { return a.Replacement != nil }

// Work is an order that is carried out.
type Work struct {
	Verb   api.Verb       `json:"verb"`
	Steps  []string       `json:"steps"`
	Done   int            `json:"done"`
	Ticket string         `json:"ticket"`
	Next   *Release       `json:"next,omitempty"`   // until it is committed
	To     Place          `json:"to,omitzero"`      // gets the copies of this work, and the application if that moves
	From   Place          `json:"from,omitzero"`    // had the data before Switch
	Lost   bool           `json:"lost,omitempty"`   // that host was off when the work began
	Heard  time.Time      `json:"heard,omitzero"`   // when its lease was last renewed; see [Work.Automatic]
	Backup *api.AppBackup `json:"backup,omitempty"` // a restore takes its data, in the place of a copy
	Source
	AcceptEmpty bool `json:"accept_empty,omitempty"` // the operator has emptied the data on purpose
	// Undoes is why the order has failed. Then Steps bring back the state of before.
	Undoes string `json:"undoes,omitempty"`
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

// Step returns the step that is next.
func (w *Work) Step() string { return w.Steps[w.Done] }

// Reached reports whether a step has begun.
func (w *Work) Reached(step string) bool { return slices.Contains(w.Steps[:w.Done+1], step) }

func (w *Work) Completed(step string) bool { return slices.Contains(w.Steps[:w.Done], step) }

// CanStop reports whether an operator may cancel the work now. A rollback cannot be cancelled.
func (w *Work) CanStop(rules Rules) bool {
	if w.Undoes != "" {
		return false
	}
	return slices.Contains(w.Steps, Start) || w.Verb == api.VerbAppCopy || w.Reached(OperationOf(rules, w.Verb).CancelableFrom)
}

// OnlyWaits reports whether all is done but the wait for the pods, so that other work may replace it.
func (w *Work) OnlyWaits() bool { return w.Step() == Await && w.Done == len(w.Steps)-1 }

// Shown returns the release that people see.
func (r *Record) Shown() Release {
	if r.Release.Number == 0 && r.Work != nil && r.Work.Next != nil {
		return *r.Work.Next
	}
	return r.Release
}

// Runs reports whether it should have pods.
func (r *Record) Runs() bool { return !r.Stopped && !r.Removed && !r.Vacant() }

// Copies reports whether its data is copied by the clock. Data of half an update would push the good copy out.
func (r *Record) Copies() bool {
	return !r.Removed && r.Half == nil && !r.Vacant() && !r.HasLeavingClaims()
}

// Sound reports whether a record that was read can be acted on.
func (r *Record) Sound() bool {
	w := r.Work
	return r.Every >= time.Minute && r.On.Host != "" && (w == nil ||
		w.Done >= 0 && w.Done < len(w.Steps) && (w.Step() != Commit || w.Next != nil) && (w.Step() != Switch || r.Copy != nil))
}

// Need returns what it needs of a host.
func (r *Record) Need() Need {
	if r.Copy == nil {
		return Need{AppInfo: r.Release.Info}
	}
	return Need{r.Release.Info, r.Copy.Size}
}

// InUse returns the places whose loss changes something.
func (r *Record) InUse() []Place {
	places := []Place{r.On, r.Second}
	if r.Work != nil {
		places = append(places, r.Work.To)
	}
	return slices.DeleteFunc(places, func(p Place) bool { return p.Host == "" })
}

// Remember notes that a place may get a directory.
func (r *Record) Remember(p Place) {
	if p.Host != "" {
		r.Places = append(slices.DeleteFunc(r.Places, func(o Place) bool { return o.Host == p.Host }), p)
	}
}

// HasPlace reports whether a host may have a directory of the application.
func (r *Record) HasPlace(host string) bool {
	return slices.ContainsFunc(r.Places, func(p Place) bool { return p.Host == host })
}

// Releases returns those whose objects may exist.
func (r *Record) Releases() []*Release {
	next := r.Half
	if r.Work != nil && r.Work.Next != nil {
		next = r.Work.Next
	}
	if next == nil {
		return []*Release{&r.Release}
	}
	return []*Release{&r.Release, next}
}

// Disk returns where a host has its directory; "" = in the usual place.
func (r *Record) Disk(host string) string {
	for _, p := range r.Places {
		if p.Host == host {
			return p.Disk
		}
	}
	return ""
}

// Retired notes that a host has no data any more that is stale.
func (r *Record) Retired(host string) {
	r.Stale = slices.DeleteFunc(r.Stale, func(s Stale) bool { return s.Place.Host == host })
}

func (r *Record) staleOn(p Place, same *steps.Copy) {
	r.Retired(p.Host)
	r.Stale = append(r.Stale, Stale{Place: p, Same: same})
}

// Clone returns a deep copy of the record.
func (r *Record) Clone() Record {
	// Neither call can fail: the record came from JSON.
	var clone Record
	text, _ := json.Marshal(r)
	_ = json.Unmarshal(text, &clone)
	return clone
}
