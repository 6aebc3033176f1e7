package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// list tells how the installed applications are.
func (t *term) list(ctx context.Context) (out []installed, err error) {
	all, err := t.records(ctx)
	if err != nil {
		return nil, err
	}
	var pods []kube.Pod
	var workloads folder.Workloads
	if len(all) > 0 {
		if pods, err = t.api.Pods(ctx, "", folder.Label); err != nil {
			return nil, err
		}
		if workloads, err = t.deployments(ctx, "/apis/apps/v1/deployments"); err != nil {
			return nil, err
		}
	}
	for _, s := range all {
		own := slices.DeleteFunc(slices.Clone(pods), func(p kube.Pod) bool { return p.Metadata.Namespace != folder.Namespace(s.Name) })
		a := t.describe(&s.Record, own)
		if a.State == api.AppDown && s.Half == nil && t.alive(s.On.Board) && t.lacksNode(ctx, s.On) {
			a.Why = s.On.Board + ", which has its data, is not a Node any more: `sudo relevo app move " + s.Name + "` moves it without loss"
		}
		its := slices.DeleteFunc(slices.Clone(workloads), func(w folder.Workload) bool { return w.Metadata.Namespace != folder.Namespace(s.Name) })
		addUncopied(&a, its)
		out = append(out, installed{a, s.Shown().Sum})
		if t.memoOf(s.Name).interrupt == nil { // a person has restored its namespace
			t.enqueue(s.Name)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, failure := range t.failed {
		if !slices.ContainsFunc(all, func(s *stored) bool { return s.Name == name }) {
			out = append(out, installed{App: api.App{Name: name, AppInfo: api.AppInfo{Title: api.Words{"en": name}}, State: api.AppAvailable, Failed: failure}})
		}
	}
	return out, nil
}

func addUncopied(a *api.App, workloads folder.Workloads) {
	a.Uncopied = workloads.HostPaths()
	if len(a.Uncopied) > 0 {
		a.Warnings = append(slices.Clip(a.Warnings), workloads.Uncopied())
	}
}

// lookAtPods notes which applications do not run, for [Keeper.Problems].
func (t *term) lookAtPods() {
	// An API that fails is a problem of its own.
	all, _ := t.list(t.ctx)
	records, _ := t.namespaceRecords(t.ctx)
	namespaces, _ := t.describeNamespaces(t.ctx, records, true)
	for _, namespace := range namespaces {
		all = append(all, installed{App: namespace})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, is := range all {
		a := t.apps[is.Name]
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
	return filepath.Join(data.Dir(name, p.Disk), "data")
}

// failDespiteRunning has the orders whose failure a running pod does not disprove.
var failDespiteRunning = []api.Verb{api.VerbAppUpdate, api.VerbAppMove, api.VerbAppCopy, api.VerbAppRestore, api.VerbVolumeProtect, api.VerbVolumeUnprotect}

func (t *term) describe(r *plan.Record, pods []kube.Pod) api.App {
	m, release := t.memoOf(r.Name), r.Shown()
	a := api.App{Name: r.Name, AppInfo: release.Info, Own: release.Own, Board: r.On.Board, Folder: dataFolder(r.Name, r.On), CameBack: r.CameBack, Failed: r.Failed, Warnings: r.Warnings}
	a.URL, a.ByAddress = release.Address.URLs(t.vip)
	if r.Copy != nil {
		a.CopyBoard, a.Copied, a.CopyPause = r.Copy.Place.Board, copied(r, m), r.Copy.Pause.Seconds()
	}
	loss, lost := lossOf(r, m)
	if lost {
		a.Warnings = append(slices.Clip(a.Warnings), loss.Error())
	} else if m.copyErr != nil && r.Copies() {
		a.Warnings = append(slices.Clip(a.Warnings), "its data is not copied: "+m.copyErr.Error())
	}
	unready := slices.IndexFunc(pods, func(p kube.Pod) bool { return !p.Ready() && p.Metadata.DeletionTimestamp == "" })
	switch w := r.Work; {
	case w != nil && (!w.OnlyWaits() || t.alive(r.On.Board)):
		a.State, a.Work = api.AppWorking, &api.AppWork{Verb: w.Verb, Step: w.Step(), Done: w.Done, Steps: len(w.Steps), Note: m.note, Undoing: w.Undoes != ""}
	case t.unconsulted(r.Name) && r.Runs():
		a.State, a.Work = api.AppWorking, &api.AppWork{Verb: api.VerbAppStart, Step: plan.Await, Steps: 1, Note: cmp.Or(m.note, "comparing its record with those on the disks")}
	case r.Removed || r.Vacant():
		a.State, a.URL, a.ByAddress = api.AppRemoved, "", ""
	case r.Stopped:
		a.State = api.AppStopped
	case !t.alive(r.On.Board):
		p := t.waiting(r)
		if a.State, a.Why = api.AppWaiting, p.Why+": "+p.Do; t.boards(*r).Off[r.On.Board] {
			a.State = api.AppDown
		}
	case r.Half != nil:
		a.State, a.Why = api.AppDown, halfUpdated(r.Name)
	case unready >= 0:
		why, _ := pods[unready].Trouble()
		a.State, a.Why = api.AppDown, cmp.Or(why, "its pod is not ready: `kubectl -n "+folder.Namespace(r.Name)+" describe pods` shows why")
	case !slices.ContainsFunc(pods, kube.Pod.Ready):
		a.State, a.Why = api.AppDown, "it has no pod: `sudo relevo app start "+r.Name+"` starts one, or tells why not"
	default:
		a.State = api.AppRunning
		if r.Failed != nil && !slices.Contains(failDespiteRunning, r.Failed.Verb) {
			a.Failed = nil // it has come up by itself since
		}
	}
	return a
}

func halfUpdated(name string) string {
	return "an update was neither finished nor rolled back: " + restoreCommand(name, "") + " starts the previous version from its copy, and `sudo relevo app update " + name + "` tries again"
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

// waiting tells what a person can do for an application whose board is silent.
func (t *term) waiting(r *plan.Record) api.Problem {
	p := api.Problem{Severity: api.Warning, Code: api.CodeAppWaits, Values: api.Values{Node: r.On.Board, Name: r.Name},
		What: api.AppSubject(r.Name) + " waits for " + r.On.Board, Why: r.On.Board + " does not answer", Do: "switch " + r.On.Board + " on"}
	gone := t.hosts.WasRemoved(r.On.Board)
	if gone {
		p.Why = r.On.Board + " is not a member any more, so the application is neither copied nor managed"
		p.Do = "to keep all its data, let " + r.On.Board + " join again (`relevo token create`), and move the application"
	} else if m, _ := t.hosts.Member(r.On.Board); m.Status == gossip.Left {
		p.Do += ", or start its agent; if it has left the cluster, let it join again, which keeps all data"
	}
	switch {
	case gone && (r.Copy == nil || !t.alive(r.Copy.Place.Board)):
		p.Code, p.Why = api.CodeAppWaitsBackup, r.On.Board+" is no member any more, and no host that answers has a copy"
		p.Do = "type `sudo relevo lost " + r.On.Board + "` if it is off; " + restoreCommand(r.Name, " --from FILE") + " then brings the data of a backup back"
	case r.Copy == nil:
		p.Why += ", and no other host has a copy of its present data"
		if t.boards(*r).Off[r.On.Board] {
			p.Do += "; " + restoreCommand(r.Name, " --dry-run") + " lists older data"
		}
	case !t.alive(r.Copy.Place.Board):
		p.Why += ", nor does " + r.Copy.Place.Board + ", which has its copy"
	case t.boards(*r).Off[r.On.Board]:
		p.Code = api.CodeAppWaitsRestore
		p.Why, p.Do = r.On.Board+" is off, and it has not come back on "+r.Copy.Place.Board, restoreCommand(r.Name, "")+" tries again, and tells why not"
		if flags := t.memoOf(r.Name).restoreFlags; flags != "" && r.Failed != nil {
			p.Why, p.Do = p.Why+": "+r.Failed.Why, restoreCommand(r.Name, flags)+" accepts that"
		}
	default:
		p.Code, p.Values.Other = api.CodeAppWaitsLost, r.Copy.Place.Board
		p.Do += "; or pull its plug and type `sudo relevo lost " + r.On.Board + "`, which starts it on " + r.Copy.Place.Board + " from its copy"
	}
	return p
}

// memos returns what the master remembers of each application, by name.
func (k *Keeper) memos() (t *term, all []memo) {
	if t = k.term.Load(); t == nil {
		return nil, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(t.apps)) {
		all = append(all, t.apps[name].memo)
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
		switch {
		case r.Name == "" || r.Work != nil && (!r.Runs() || t.alive(r.On.Board) || t.boards(*r).Off[r.On.Board]):
		case r.Runs() && !t.alive(r.On.Board):
			out = append(out, t.waiting(r))
		case lost:
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeAppData, Values: api.Values{Name: r.Name, Node: r.On.Board},
				What: api.AppSubject(r.Name) + " may have lost its data", Why: loss.why, Do: loss.do})
		case r.Runs() && m.downFor > 1:
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeAppDown, Values: api.Values{Name: r.Name}, What: api.AppSubject(r.Name) + " does not run", Why: m.down,
				Do: api.AppCommand("", r.Name) + " tells more"})
		case r.Copies() && m.copyErr != nil && (r.Copy == nil || k.hosts.Now().Sub(copied(r, m)) > 2*r.Every):
			what := api.AppSubject(r.Name) + " has no copy of its data"
			if r.Copy != nil {
				what = fmt.Sprintf("the copy of %s is %v old", api.AppSubject(r.Name), k.hosts.Now().Sub(copied(r, m)).Round(time.Minute))
			}
			do := "fix that, and type " + api.AppCommand("copy", r.Name)
			if second := r.Second.Board; second != "" && !t.alive(second) {
				do = "switch " + second + " on; or choose another host with " + api.AppCommand("copy", r.Name, "--copy-on HOST")
			}
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeAppCopy, Values: api.Values{Name: r.Name},
				What: what, Why: m.copyErr.Error(), Do: do})
		}
	}
	return append(out, t.volumeProblems(all)...)
}

// Metrics adds the age of each copy, on the master.
func (k *Keeper) Metrics(s *api.Set) {
	_, all := k.memos()
	for _, m := range all {
		if r := &m.record; r.Copy != nil && r.Copies() {
			s.Add("relevo_app_copy_age_seconds", max(0, k.hosts.Now().Sub(copied(r, m))).Seconds(), r.Name)
		}
	}
}
