package storage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/podspec"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/wait"
)

// AddUncopied adds the host paths that no copy has.
func AddUncopied(a *api.App, templates podspec.Templates) {
	a.Uncopied = templates.HostPaths()
	if len(a.Uncopied) > 0 {
		a.Warnings = append(slices.Clip(a.Warnings), templates.Uncopied())
	}
}

// lookAtPods notes which applications do not run, for [Keeper.Problems].
func (t *Term) lookAtPods() {
	var all []api.App
	for _, w := range t.workloads {
		states, _ := w.States(t.ctx) // An API that fails is a problem of its own.
		all = append(all, states...)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, is := range all {
		a := t.workers[is.Name]
		if a == nil {
			continue
		}
		down := is.State == api.AppDown
		if down && a.downFor == 1 && a.copyErr == nil || !down && a.downFor > 1 && a.copyErr != nil {
			a.recheck = true
			wait.Wake(a.wake)
		}
		a.down = is.Why
		a.downFor++
		if !down {
			a.downFor = 0
		}
	}
}

func dataFolder(name string, p plan.Place) string {
	return filepath.Join(steps.Dir(name, p.Disk), "data")
}

// Describe returns the state of a record with its pods.
func (t *Term) Describe(r *plan.Record, pods []kube.Pod) api.App {
	m, release := t.memoOf(r.Name), r.Shown()
	a := api.App{Name: r.Name, AppInfo: release.Info, Own: release.Own, Board: r.On.Host, Folder: dataFolder(r.Name, r.On), CameBack: r.CameBack, Failed: r.Failed, Warnings: r.Warnings}
	a.URL, a.ByAddress = release.Address.URLs(t.VIP)
	if HasCopy(t.Hosts, r) {
		a.CopyBoard, a.Copied, a.CopyPause = r.Copy.Place.Host, copied(r, m), r.Copy.Pause.Seconds()
	}
	loss, lost := lossOf(r, m)
	if lost {
		a.Warnings = append(slices.Clip(a.Warnings), loss.Error())
	} else if m.copyErr != nil && r.Copies() {
		a.Warnings = append(slices.Clip(a.Warnings), "its data is not copied: "+m.copyErr.Error())
	}
	for _, aside := range undecidedAsides(r) {
		a.Warnings = append(slices.Clip(a.Warnings), undecided(r, aside).Error())
	}
	t.describeAuto(&a, r, m)
	unready := slices.IndexFunc(pods, func(p kube.Pod) bool { return !p.Ready() && p.Metadata.DeletionTimestamp == "" })
	switch w := r.Work; {
	case w != nil && (!w.OnlyWaits() || t.Hosts.Alive(r.On.Host)):
		a.State, a.Work = api.AppWorking, &api.AppWork{Verb: w.Verb, Step: w.Step(), Done: w.Done, Steps: len(w.Steps), Note: m.note, Undoing: w.Undoes != ""}
	case t.unconsulted(r.Name) && r.Runs():
		a.State, a.Work = api.AppWorking, &api.AppWork{Verb: api.VerbAppStart, Step: plan.Await, Steps: 1, Note: cmp.Or(m.note, "comparing its record with those on the disks")}
	case r.Removed || r.Vacant():
		a.State, a.URL, a.ByAddress = api.AppRemoved, "", ""
	case r.Stopped:
		a.State = api.AppStopped
	case t.aboutToMove(r, m) && !t.IsOff(r):
		a.State, a.Why = api.AppWaiting, r.On.Host+" does not answer; if it stays lost for "+plan.FormatDuration(t.failoverWait(r.Auto))+", this moves to "+r.Copy.Place.Host+" by itself"
	case !t.Hosts.Alive(r.On.Host):
		p := t.waiting(r)
		if a.State, a.Why = api.AppWaiting, p.Why+": "+p.Do; t.IsOff(r) {
			a.State = api.AppDown
		}
	case r.Half != nil:
		a.State, a.Why = api.AppDown, t.names(r.Name).PendingAdvice
	case unready >= 0:
		why, _ := pods[unready].Trouble()
		a.State, a.Why = api.AppDown, cmp.Or(why, "its pod is not ready: `kubectl -n "+t.names(r.Name).Namespace+" describe pods` shows why")
	case !slices.ContainsFunc(pods, kube.Pod.Ready):
		a.State, a.Why = api.AppDown, "it has no pod: `sudo relevo app start "+r.Name+"` starts one, or tells why not"
	default:
		a.State = api.AppRunning
		if r.Failed != nil && (r.Failed.Switched || !plan.OperationOf(t.workload(r.Name), r.Failed.Verb).ReportsWhileRunning) {
			a.Failed = nil // it has come up by itself since
		}
	}
	return a
}

// lossOf returns the sign that an application has lost its data, if there is one.
func lossOf(r *plan.Record, m memo) (loss dataLoss, found bool) {
	switch {
	case !r.Copies():
		return loss, false
	case errors.As(m.copyErr, &loss):
		return loss, true
	case r.Shrunk != nil:
		return dataEmptied(r, "was emptied, or has lost over nine tenths of its size", " --copy "+r.Shrunk.Before), true
	}
	return loss, false
}

func undecided(r *plan.Record, a plan.Aside) dataLoss {
	return dataLoss{a.Host + " is back, and has put aside data that may be newer than the copy which replaced it",
		RestoreCommand(r.Name, " --copy "+a.Host+"/"+a.Name) + " goes back to that, and " + api.AppCommand("copy", r.Name, flagAcceptLoss) + " keeps the present data"}
}

// Progress returns what the worker of a record is waiting for, or "".
func (t *Term) Progress(name string) string { return t.memoOf(name).note }

// Missing returns the claims whose directory the last copy did not find.
func (t *Term) Missing(name string) []string { return t.memoOf(name).missing }

// waiting tells what a person can do for an application whose host is silent.
func (t *Term) waiting(r *plan.Record) api.Problem {
	p := api.Problem{Severity: api.Warning, Code: api.CodeAppWaits, Values: api.Values{Node: r.On.Host, Name: r.Name},
		What: api.AppSubject(r.Name) + " waits for " + r.On.Host, Why: r.On.Host + " does not answer", Do: "switch " + r.On.Host + " on"}
	gone := t.Hosts.WasRemoved(r.On.Host)
	if gone {
		p.Why = r.On.Host + " is not a member any more, so the application is neither copied nor managed"
		p.Do = "to keep all its data, let " + r.On.Host + " join again (`relevo token create`), and move the application"
	} else if m, _ := t.Hosts.Member(r.On.Host); m.Status == gossip.Left {
		p.Do += ", or start its agent; if it has left the cluster, let it join again, which keeps all data"
	}
	switch {
	case gone && (r.Copy == nil || !t.Hosts.Alive(r.Copy.Place.Host)):
		p.Code, p.Why = api.CodeAppWaitsBackup, r.On.Host+" is no member any more, and no host that answers has a copy"
		p.Do = "type `sudo relevo lost " + r.On.Host + "` if it is off; " + RestoreCommand(r.Name, " --from FILE") + " then brings the data of a backup back"
	case r.Copy == nil:
		p.Why += ", and no other host has a copy of its present data"
		if t.IsOff(r) {
			p.Do += "; " + RestoreCommand(r.Name, " --dry-run") + " lists older data"
		}
	case !t.Hosts.Alive(r.Copy.Place.Host):
		p.Why += ", nor does " + r.Copy.Place.Host + ", which has its copy"
	case t.IsOff(r):
		p.Code = api.CodeAppWaitsRestore
		p.Why, p.Do = r.On.Host+" is off, and it has not come back on "+r.Copy.Place.Host, RestoreCommand(r.Name, "")+" tries again, and tells why not"
		if flags := t.memoOf(r.Name).restoreFlags; flags != "" && r.Failed != nil {
			p.Why, p.Do = p.Why+": "+r.Failed.Why, RestoreCommand(r.Name, flags)+" accepts that"
		}
	default:
		p.Code, p.Values.Other = api.CodeAppWaitsLost, r.Copy.Place.Host
		age := "less than a minute" // a text that changed each second would be news each second
		if d := t.Hosts.Now().Sub(copied(r, t.memoOf(r.Name))); d >= time.Minute {
			age = d.Round(time.Minute).String()
		}
		p.Do += "; or pull its plug and type `sudo relevo lost " + r.On.Host + "`, which starts it on " + r.Copy.Place.Host + " from its copy, made " + age + " ago"
		if m := t.memoOf(r.Name); r.Leased() && m.guarded.decision.Waits() {
			p.Why += "; it has not moved by itself: " + m.guarded.decision.Err.Error()
		}
	}
	return p
}

// memos returns what the master remembers of each application, by name.
func (k *Keeper) memos() (t *Term, all []memo) {
	if t = k.term.Load(); t == nil {
		return nil, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(t.workers)) {
		all = append(all, t.workers[name].memo)
	}
	return t, all
}

// Problems returns what is wrong with the applications, for the status of all members. Only the master knows it.
func (k *Keeper) Problems() (out []api.Problem) {
	t, all := k.memos()
	if t == nil {
		return nil
	}
	for _, m := range all {
		r := &m.record
		loss, lost := lossOf(r, m)
		asides := undecidedAsides(r)
		if back := r.Unaccepted(); back != nil && r.Runs() {
			out = append(out, t.moved(r, back))
			asides = slices.DeleteFunc(asides, func(a plan.Aside) bool { return a.Host == back.From })
		}
		exposed, isExposed := t.exposed(r, m)
		switch {
		case t.aboutToMove(r, m):
		case r.Name == "" || r.Work != nil && (!r.Runs() || t.Hosts.Alive(r.On.Host) || t.IsOff(r)):
		case r.Runs() && !t.Hosts.Alive(r.On.Host):
			out = append(out, t.waiting(r))
		case lost:
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeAppData, Values: api.Values{Name: r.Name, Node: r.On.Host},
				What: api.AppSubject(r.Name) + " may have lost its data", Why: loss.why, Do: loss.do})
		case r.Runs() && m.downFor > 1:
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeAppDown, Values: api.Values{Name: r.Name}, What: api.AppSubject(r.Name) + " does not run", Why: m.down,
				Do: api.AppCommand("", r.Name) + " tells more"})
		case r.Copies() && m.copyErr != nil && (!HasCopy(t.Hosts, r) || k.Hosts.Now().Sub(copied(r, m)) > 2*r.Every):
			what := api.AppSubject(r.Name) + " has no copy of its data"
			if HasCopy(t.Hosts, r) {
				what = fmt.Sprintf("the copy of %s is %v old", api.AppSubject(r.Name), k.Hosts.Now().Sub(copied(r, m)).Round(time.Minute))
			}
			do := "fix that, and type " + api.AppCommand("copy", r.Name)
			if second := r.Second.Host; second != "" && !t.Hosts.Alive(second) && !t.Hosts.WasRemoved(second) {
				do = "switch " + second + " on; or choose another host with " + api.AppCommand("copy", r.Name, "--copy-on HOST")
			}
			values := api.Values{Name: r.Name}
			if r.Leased() && !t.Hosts.Alive(r.Second.Host) { // It then shares the message about that host.
				values.Node = r.Second.Host
			}
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeAppCopy, Values: values,
				What: what, Why: m.copyErr.Error(), Do: do})
		case isExposed:
			out = append(out, exposed)
		case len(asides) > 0 && !r.Removed && !r.Vacant():
			aside := asides[len(asides)-1]
			loss := undecided(r, aside)
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeAppData, Values: api.Values{Name: r.Name, Node: aside.Host},
				What: api.AppSubject(r.Name) + " runs without its last writes on " + aside.Host, Why: loss.why, Do: loss.do})
		}
	}
	records := t.known()
	slices.SortFunc(records, func(a, b plan.Record) int { return cmp.Compare(a.Name, b.Name) })
	for _, w := range t.workloads {
		out = append(out, w.Problems(records)...)
	}
	return out
}

// Metrics adds the age of each copy, on the master.
func (k *Keeper) Metrics(s *api.Set) {
	_, all := k.memos()
	for _, m := range all {
		if r := &m.record; r.Copy != nil && r.Copies() {
			s.Add("relevo_app_copy_age_seconds", max(0, k.Hosts.Now().Sub(copied(r, m))).Seconds(), r.Name)
		}
	}
}
