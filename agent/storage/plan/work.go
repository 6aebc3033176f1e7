package plan

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// The steps. Each may be repeated. Start and Await start no pod of an application that is stopped or removed.
const (
	Pull      = "pull"     // gets the images, before anything else is changed
	Directory = "folder"   // makes the directory for the data
	Apply     = "apply"    // applies a release, and deletes what only the other one has
	Commit    = "commit"   // makes Next the release
	Start     = "start"    // labels the Node of On, and scales to one
	Await     = "await"    // waits until it answers
	Stop      = "stop"     // returns when no pod of it can write
	CopyData  = "copy"     // makes a generation at To
	Back      = "back"     // brings that back over the data
	Activate  = "activate" // makes it the data at To
	Switch    = "switch"   // makes To the host whose data counts
	Remove    = "remove"   // deletes its objects, but for answers and claim
	Purge     = "purge"    // deletes its data on all hosts
	Forget    = "forget"   // deletes namespace, volume and label
)

// Steps returns those of an order. Update and move copy twice, so that the application is stopped only for the short
// second copy.
func Steps(verb api.Verb) []string {
	return map[api.Verb][]string{
		api.VerbAppInstall: {Pull, Directory, Apply, Commit, Start, Await},
		api.VerbAppUpdate:  {Pull, CopyData, Stop, CopyData, Directory, Apply, Start, Await, Commit},
		api.VerbAppMove:    {Pull, CopyData, Stop, CopyData, Activate, Switch, Start, Await},
		api.VerbAppRestore: {Stop, Activate, Switch, Start, Await},
		api.VerbLost:       {Stop, Activate, Switch, Start, Await},
		api.VerbAppStop:    {Stop},
		api.VerbAppStart:   {Start, Await},
		api.VerbAppCopy:    {CopyData},
		api.VerbAppRemove:  {Stop, Remove},
		api.VerbAppPurge:   {Stop, Remove, Purge, Forget},

		api.VerbVolumeProtect:   {HandBack, Unbind, Enclose, Bind, CopyData, Pull},
		api.VerbVolumeUnprotect: {HandBack, Unbind, Forget},
	}[verb]
}

// Begin begins work. ticket is new.
func (r *Record) Begin(verb api.Verb, to Place, next *Release, ticket string) {
	r.Work, r.Failed, r.Warnings = &Work{Verb: verb, Steps: Steps(verb), To: to, Next: next, Ticket: ticket}, nil, nil
	if i := slices.Index(r.Work.Steps, Start); r.Half != nil && next == nil && i >= 0 {
		r.Work.Next, r.Work.Steps = r.Half, slices.Insert(r.Work.Steps, i, Apply)
	}
	if r.Half != nil && verb == api.VerbAppUpdate { // A copy of this data would displace the good one.
		r.Work.Steps = slices.DeleteFunc(r.Work.Steps, func(step string) bool { return step == CopyData })
	}
	r.Work.Steps = r.namespaceSteps(r.Work.Steps)
	r.Remember(r.On)
	r.Remember(r.Second)
	r.Remember(to)
	switch verb {
	case api.VerbAppInstall, api.VerbAppUpdate, api.VerbAppStart, api.VerbAppRestore:
		r.Stopped = false
	case api.VerbAppStop:
		r.Stopped = true
	case api.VerbAppRemove, api.VerbAppPurge:
		r.Removed = true
	}
	if verb == api.VerbLost || verb == api.VerbAppRestore || verb == api.VerbVolumeUnprotect {
		r.Gather = nil
	}
}

// Advance notes that a step is done.
func (r *Record) Advance(now time.Time) {
	w := r.Work
	switch w.Step() {
	case Pull:
		if r.Auto != nil && (w.Prefetches() || w.Verb == api.VerbVolumeProtect) {
			r.Auto.Pulled = r.imagesOnSecond()
		}
	case Directory:
		if w.Verb == api.VerbAppUpdate {
			r.Half = w.Next
		}
	case Commit:
		r.Release, r.Removed, r.Half, w.Next = *w.Next, false, nil, nil
	case Start:
		if w.passed(Apply) && !w.Forward() {
			r.Half = nil
		}
	case Switch:
		r.switchHost(now)
	}
	r.advanceClaims(w.Step())
	if w.Done++; w.Done == len(w.Steps) {
		if r.Work = nil; w.Undoes != "" {
			r.Failed = &api.AppFailure{Verb: w.Verb, Why: w.Undoes}
		}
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
func (r *Record) Cancel(why string) {
	w := r.Work
	if w.Verb != api.VerbAppMove || !w.passed(Switch) || w.From.Host == "" {
		r.Fail(why)
		return
	}
	r.Gather = nil
	r.Work = &Work{Verb: w.Verb, Steps: []string{CopyData, Stop, CopyData, Activate, Switch, Start, Await}, Ticket: w.Ticket, To: w.From, Undoes: why}
}

// switches reports whether the work is still to give the data another place.
func (w *Work) switches() bool { return slices.Contains(w.Steps, Switch) && !w.passed(Switch) }

// Fail notes that a step has failed, and plans the way back.
func (r *Record) Fail(why string) {
	w := r.Work
	var back []string
	r.Gather = nil
	switch {
	case w.Undoes != "" && w.Reached(Start):
		why = w.Undoes + "; and as it was before it does not come up either: " + why
	case w.Undoes != "":
		why = w.Undoes + "; the way back has failed, too: " + why
		if w.switches() && w.Reached(Stop) {
			back = []string{Start}
		}
	case w.Verb == api.VerbAppInstall && r.Release.Number == 0:
		back = []string{Remove, Purge, Forget}
	case w.Verb == api.VerbAppInstall && w.Next != nil:
		back = []string{Remove}
	case w.Verb == api.VerbAppUpdate && !slices.Contains(w.Steps, CopyData):
		back = []string{Stop}
	case w.Verb == api.VerbAppUpdate && w.Reached(Start):
		back = []string{Stop, Apply, Back, Start, Await}
	case w.Verb == api.VerbAppUpdate && w.Reached(Apply):
		back = []string{Apply, Start, Await}
	case w.Automatic() && !w.passed(Switch):
		back = w.backFromFailover()
	case w.passed(Switch) || !w.Reached(Stop):
	case r.Half != nil: // its data may be that of the new release, which the old one must not get
	case w.Verb == api.VerbLost: // so that it runs if its host returns
		back = []string{Start}
	case slices.Contains(w.Steps, Start):
		back = []string{Start, Await}
	}
	if w.Reached(Activate) && !w.passed(Switch) {
		r.staleOn(w.To, nil)
	}
	if r.Work, r.Failed = nil, nil; back == nil {
		r.Failed = &api.AppFailure{Verb: w.Verb, Why: why, Switched: w.passed(Switch) && w.Undoes == ""}
		return
	}
	r.Work = &Work{Verb: w.Verb, Steps: back, Ticket: w.Ticket, Next: w.Next, To: w.To, Undoes: why}
}

// Hosts tells what is known of the hosts, by name.
type Hosts struct {
	Alive map[string]bool // gossip hears it
	// Off means that it is silent, and that a fence device or a person says that it is off. Only that is proof that no
	// container writes there: they outlive a kubelet that is cut off.
	Off map[string]bool
}

// React changes the work for hosts that are off, and reports whether it has. ticket is new.
func (r *Record) React(b Hosts, ticket string) bool {
	w := r.Work
	off := func(p Place) bool { return b.Off[p.Host] }
	switch {
	case w != nil && (w.Verb == api.VerbAppPurge || w.Verb == api.VerbAppRemove || w.Verb == api.VerbAppInstall && w.Undoes != ""):
		return false // these need no host
	case r.Namespace() != "" && (r.Removed || r.Vacant()):
		return false
	case w != nil && w.Verb == api.VerbVolumeUnprotect && r.Copy == nil:
		return false
	case w != nil && w.Verb == api.VerbVolumeProtect && !w.Reached(CopyData) && !off(r.On):
		return false // A volume that is half replaced must not wait for the second host.
	case w != nil && w.Undoes == "" && off(w.To) && w.To.Host != r.On.Host && !w.Reached(Start):
		r.Fail(w.To.Host + " is off")
	case !off(r.On) || w != nil && (w.Verb == api.VerbLost || w.Verb == api.VerbAppRestore) && !w.passed(Switch):
		return false
	case r.Release.Number > 0 && r.Copy != nil && b.Alive[r.Copy.Place.Host] && (w == nil || w.Verb != api.VerbAppInstall || w.Next == nil):
		r.Begin(api.VerbLost, r.Copy.Place, nil, ticket)
		if w != nil && w.Verb == api.VerbAppMove && w.switches() { // its copy may be in place already
			r.Work.Ticket = w.Ticket
		}
	case w != nil && w.Undoes == "" && w.Verb != api.VerbAppStop:
		r.Fail(r.On.Host + " is off")
	default:
		return false
	}
	return true
}
