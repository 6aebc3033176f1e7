package storage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// AddUncopied adds to a workload's status the hostPath volumes of its pods, which no copy includes.
func AddUncopied(app *api.App, templates podspec.Templates) {
	app.Uncopied = templates.HostPaths()
	if len(app.Uncopied) > 0 {
		app.Warnings = append(slices.Clip(app.Warnings), templates.HostPathWarning())
	}
}

// updateDownCounts counts for each workload how many consecutive checks have found it down, for [Service.Problems]. It
// also wakes the worker to inspect the data when a workload is down for the second time in a row, or runs again while a
// copy error is still reported.
func (c *Controller) updateDownCounts() {
	var all []api.App
	for _, workload := range c.workloads {
		states, _ := workload.States(c.ctx) // An API that fails is a problem of its own.
		all = append(all, states...)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, app := range all {
		w := c.workers[app.Name]
		if w == nil {
			continue
		}
		down := app.State == api.AppDown
		// recheck makes the worker attempt a copy now, which sets copyErr if the data is missing and clears it if the
		// data is back. So ask for it when copyErr may be outdated: down without an error, or up again with one. Here
		// downChecks does not include the present check yet.
		secondCheckDown := down && w.state.downChecks == 1 // A single check may only have met a restart.
		staysDown := secondCheckDown && w.state.copyErr == nil
		recovered := !down && w.state.downChecks > 1 && w.state.copyErr != nil
		if staysDown || recovered {
			w.state.recheck = true
			wait.Wake(w.wake)
		}
		w.state.downReason = app.Why
		w.state.downChecks++
		if !down {
			w.state.downChecks = 0
		}
	}
}

// dataFolder returns the directory of a workload's data at a place, as users find it.
func dataFolder(name string, place plan.Place) string {
	return filepath.Join(steps.Dir(name, place.Disk), "data")
}

// Describe returns the status of a workload as `relevo app` and `relevo volume` show it.
func (c *Controller) Describe(record *plan.Record, pods []kube.Pod) api.App {
	state := c.stateOf(record.Name)
	release := record.DisplayRelease()
	app := api.App{
		Name:     record.Name,
		AppInfo:  release.Info,
		Own:      release.Own,
		Board:    record.Primary.Host,
		Folder:   dataFolder(record.Name, record.Primary),
		CameBack: record.LastRecovery,
		Failed:   record.Failed,
		Warnings: record.Warnings,
	}
	app.URL, app.ByAddress = release.Address.URLs(c.VIP)
	if HasCopy(c.Hosts, record) {
		app.CopyBoard = record.Copy.Place.Host
		app.Copied = copyCurrentAt(record, state)
		app.CopyPause = record.Copy.Pause.Seconds()
		describeCopies(&app, record, state.copies)
	}
	loss, lost := suspectedDataLoss(c.Hosts, record, state)
	if lost {
		app.Warnings = append(slices.Clip(app.Warnings), loss.Error())
	} else if state.copyErr != nil && record.WantsCopies() {
		app.Warnings = append(slices.Clip(app.Warnings), "its data is not copied: "+state.copyErr.Error())
	}
	for _, aside := range undecidedAsides(record) {
		app.Warnings = append(slices.Clip(app.Warnings), asideError(record, aside).Error())
	}
	c.describeAutoFailover(&app, record, state)
	c.addClusterObstacle(app.AutoFailover, record.Primary)
	c.describeState(&app, record, state, pods)
	return app
}

// describeState sets whether a workload is working, removed, stopped, waiting, down or running, and why.
func (c *Controller) describeState(app *api.App, record *plan.Record, state workerState, pods []kube.Pod) {
	unready := slices.IndexFunc(pods, func(p kube.Pod) bool { return !p.Ready() && p.Metadata.DeletionTimestamp == "" })
	// The first case that applies wins. An operation that only waits for pods on a silent primary makes no progress, so
	// it is left to the cases that report that host.
	work := record.Work
	switch {
	case work != nil && (!work.OnlyAwaitsPods() || c.Hosts.Alive(record.Primary.Host)):
		app.State = api.AppWorking
		app.Work = &api.AppWork{
			Verb:    work.Verb,
			Step:    work.Step(),
			Done:    work.Done,
			Steps:   len(work.Steps),
			Note:    state.progress,
			Undoing: work.RollbackReason != "",
		}
	case c.awaitsVerification(record.Name) && record.ShouldRun():
		// A new master does not trust the record before it has compared it with the hosts' disks. Show that as a start.
		app.State = api.AppWorking
		app.Work = &api.AppWork{
			Verb:  api.VerbAppStart,
			Step:  plan.Await,
			Steps: 1,
			Note:  cmp.Or(state.progress, "comparing its record with those on the disks"),
		}
	case record.Removed || record.HasNoClaimsLeft():
		// An application was removed, or a namespace has no protected claim left.
		app.State = api.AppRemoved
		app.URL = ""
		app.ByAddress = ""
	case record.Stopped:
		app.State = api.AppStopped
	case c.aboutToMove(record, state) && !c.PrimaryIsOff(record):
		app.State = api.AppWaiting
		app.Why = record.Primary.Host + " does not answer; if it stays lost for " +
			plan.FormatDuration(c.failoverWait(record.AutoFailover)) + ", this moves to " + record.Copy.Place.Host + " by itself"
	case !c.Hosts.Alive(record.Primary.Host):
		problem := c.silentPrimaryProblem(record)
		app.State = api.AppWaiting
		app.Why = problem.Why + ": " + problem.Do
		if c.PrimaryIsOff(record) {
			app.State = api.AppDown
		}
	case record.PendingRelease != nil: // An update was neither committed nor rolled back.
		app.State = api.AppDown
		app.Why = c.namesOf(record.Name).PendingAdvice
	case unready >= 0:
		why, _ := pods[unready].Trouble()
		app.State = api.AppDown
		app.Why = cmp.Or(why, "its pod is not ready: `kubectl -n "+c.namesOf(record.Name).Namespace+" describe pods` shows why")
	case !slices.ContainsFunc(pods, kube.Pod.Ready):
		app.State = api.AppDown
		app.Why = "it has no pod: `sudo relevo app start " + record.Name + "` starts one, or tells why not"
	default:
		app.State = api.AppRunning
		// Ready pods make a failure obsolete, unless the operation has missed another goal, such as moving the data.
		// Such operations have ReportsWhileRunning. Switched means that the data did reach its new host.
		failureObsolete := record.Failed != nil &&
			(record.Failed.Switched || !plan.OperationOf(c.workloadOf(record.Name), record.Failed.Verb).ReportsWhileRunning)
		if failureObsolete {
			app.Failed = nil
		}
	}
}

// suspectedDataLoss returns the evidence, if there is any, that a workload's data is gone, emptied or on a failed disk.
func suspectedDataLoss(hosts Hosts, record *plan.Record, state workerState) (loss dataLossError, found bool) {
	switch {
	case !record.WantsCopies(): // No scheduled copy looks at its data, so the evidence may be outdated.
		return loss, false
	case diskFailed(hosts, record.Primary.Host):
		return primaryDiskError(hosts, record), true
	case errors.As(state.copyErr, &loss):
		return loss, true
	case record.Shrunk != nil:
		return dataEmptiedError(record, "was emptied, or has lost over nine tenths of its size",
			" --copy "+record.Shrunk.Before), true
	}
	return loss, false
}

// asideError describes set-aside data that may have lost writes, with the commands that restore it or give it up.
func asideError(record *plan.Record, aside plan.Aside) dataLossError {
	return dataLossError{
		why: aside.Host + " is back, and has put aside data that may be newer than the copy which replaced it",
		advice: RestoreCommand(record.Name, " --copy "+aside.Host+"/"+aside.Name) + " goes back to that, and " +
			api.AppCommand("copy", record.Name, flagAcceptLoss) + " keeps the present data",
	}
}

// Progress returns what the worker of a record is waiting for, or "".
func (c *Controller) Progress(name string) string { return c.stateOf(name).progress }

// MissingClaims returns the claims whose directory the last copy did not find.
func (c *Controller) MissingClaims(name string) []string { return c.stateOf(name).missingClaims }

// silentPrimaryProblem describes a workload whose primary does not answer. The advice depends on whether that host was
// removed or is off, and on whether a copy is reachable.
func (c *Controller) silentPrimaryProblem(record *plan.Record) api.Problem {
	problem := api.Problem{
		Severity: api.Warning,
		Code:     api.CodeAppWaits,
		Values:   api.Values{Node: record.Primary.Host, Name: record.Name},
		What:     api.AppSubject(record.Name) + " waits for " + record.Primary.Host,
		Why:      record.Primary.Host + " does not answer",
		Do:       "switch " + record.Primary.Host + " on",
	}
	primaryRemoved := c.Hosts.WasRemoved(record.Primary.Host)
	if primaryRemoved {
		problem.Why = record.Primary.Host + " is not a member any more, so the application is neither copied nor managed"
		problem.Do = "to keep all its data, let " + record.Primary.Host + " join again (`relevo token create`), and move the application"
	} else if member, _ := c.Hosts.Member(record.Primary.Host); member.Status == gossip.Left {
		problem.Do += ", or start its agent; if it has left the cluster, let it join again, which keeps all data"
	}
	switch {
	case primaryRemoved && (record.Copy == nil || !c.Hosts.Alive(record.Copy.Place.Host)):
		problem.Code = api.CodeAppWaitsBackup
		problem.Why = record.Primary.Host + " is not a member any more, and no host that answers has a copy"
		problem.Do = "type `sudo relevo lost " + record.Primary.Host + "` if it is off; " +
			RestoreCommand(record.Name, " --from FILE") + " then brings the data of a backup back"
	case record.Copy == nil:
		problem.Why += ", and no other host has a copy of its present data"
		if c.PrimaryIsOff(record) {
			problem.Do += "; " + RestoreCommand(record.Name, " --dry-run") + " lists older data"
		}
	case !c.Hosts.Alive(record.Copy.Place.Host):
		problem.Why += ", nor does " + record.Copy.Place.Host + ", which has its copy"
	case diskFailed(c.Hosts, record.Copy.Place.Host):
		problem.Why += ", and the disk of " + record.Copy.Place.Host + ", which has its copy, has failed"
	case c.PrimaryIsOff(record):
		problem.Code = api.CodeAppWaitsRestore
		problem.Why = record.Primary.Host + " is off, and it has not come back on " + record.Copy.Place.Host
		problem.Do = RestoreCommand(record.Name, "") + " tries again, and tells why not"
		if record.Failed == nil {
			break
		}
		problem.Why += ": " + record.Failed.Why
		// The failed recovery has noted which flag would let a restore succeed.
		if flags := c.stateOf(record.Name).restoreFlags; flags != "" {
			problem.Do = RestoreCommand(record.Name, flags) + " accepts that"
		} else if !primaryRemoved {
			problem.Do = "switch " + record.Primary.Host + " on; or " + RestoreCommand(record.Name, "") + " tries " + record.Copy.Place.Host + " nevertheless"
		}
	default:
		// A copy is ready, but the primary may still be writing until someone confirms that it is off.
		problem.Code = api.CodeAppWaitsLost
		problem.Values.Other = record.Copy.Place.Host
		age := "less than a minute" // A text that changed every second would be notified every second.
		if d := c.Hosts.Now().Sub(copyCurrentAt(record, c.stateOf(record.Name))); d >= time.Minute {
			age = api.Age(d)
		}
		problem.Do += "; or pull its plug and type `sudo relevo lost " + record.Primary.Host +
			"`, which starts it on " + record.Copy.Place.Host + " from its copy, made " + age + " ago"
		// If automatic failover is on, add what has blocked it at the last check.
		if state := c.stateOf(record.Name); record.NeedsLease() && state.guard.decision.Waits() {
			problem.Why += "; it has not moved by itself: " + state.guard.decision.Err.Error()
		}
		if c.stateOf(record.Name).targetReport(record).unsuitable { // `relevo lost` would not start it either.
			problem.Do = "switch " + record.Primary.Host + " on; or give " + record.Copy.Place.Host + " what its pods need, and it moves by itself"
		}
	}
	return problem
}

// workerStates returns the controller and a snapshot of each worker's state, sorted by name. Both are nil unless this
// host is the master.
func (s *Service) workerStates() (controller *Controller, all []workerState) {
	controller = s.controller.Load()
	if controller == nil {
		return nil, nil
	}
	controller.mu.Lock()
	defer controller.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(controller.workers)) {
		all = append(all, controller.workers[name].state)
	}
	return controller, all
}

// Problems returns what is wrong with the workloads, for `relevo status`. It returns nil unless this host is the master.
func (s *Service) Problems() []api.Problem {
	controller, states := s.workerStates()
	if controller == nil {
		return nil
	}
	problems := controller.deniedProblems()
	for _, state := range states {
		record := &state.record
		asides := undecidedAsides(record)
		if recovery := record.UnacceptedFailover(); recovery != nil && record.ShouldRun() {
			problems = append(problems, controller.movedProblem(record, recovery))
			// movedProblem already names the data that the old primary has set aside.
			asides = slices.DeleteFunc(asides, func(a plan.Aside) bool { return a.Host == recovery.From })
		}
		if problem := controller.worstProblem(record, state, asides); problem != nil {
			problems = append(problems, *problem)
		}
	}
	records := controller.knownRecords()
	slices.SortFunc(records, func(a, b plan.Record) int { return cmp.Compare(a.Name, b.Name) })
	for _, workload := range controller.workloads {
		problems = append(problems, workload.Problems(records)...)
	}
	return problems
}

// worstProblem returns the most urgent problem of one workload. It returns nil if there is none, or while a failover or
// another operation may still solve it. asides is the set-aside data that the owner has yet to be told about.
func (c *Controller) worstProblem(record *plan.Record, state workerState, asides []plan.Aside) *api.Problem {
	primarySilent := record.ShouldRun() && !c.Hosts.Alive(record.Primary.Host)
	// An operation is stuck while the primary is silent but not known to be off.
	workProceeds := record.Work != nil && (!primarySilent || c.PrimaryIsOff(record))
	notLoaded := record.Name == ""
	// If that leaves pods down for long, package workloads raises the alarm.
	if notLoaded || workProceeds || c.aboutToMove(record, state) {
		return nil
	}
	if primarySilent {
		problem := c.silentPrimaryProblem(record)
		return &problem
	}
	if loss, found := suspectedDataLoss(c.Hosts, record, state); found {
		return loss.problem(record.Name, record.Primary.Host, "may have lost its data")
	}
	staysDown := state.downChecks > 1 // A single check may only have met a restart.
	if record.ShouldRun() && staysDown {
		what := " does not run"
		if record.Namespace() != "" { // Its other services may.
			what = " has a service that does not run"
		}
		return &api.Problem{
			Severity: api.Warning,
			Code:     api.CodeAppDown,
			Values:   api.Values{Name: record.Name},
			What:     api.AppSubject(record.Name) + what,
			Why:      state.downReason,
			Do:       api.AppCommand("", record.Name) + " tells more",
		}
	}
	if problem := c.copyProblem(record, state); problem != nil {
		return problem
	}
	if problem := c.noFailoverProblem(record, state); problem != nil {
		if second := record.Copy.Place.Host; !c.Hosts.Alive(second) { // It belongs to the loss of that host.
			problem.Values.Node = second
		}
		return problem
	}
	if len(asides) > 0 && !record.Removed && !record.HasNoClaimsLeft() {
		aside := asides[len(asides)-1] // the newest
		what := "runs without its last writes on " + aside.Host
		problem := asideError(record, aside).problem(record.Name, aside.Host, what)
		problem.Case = api.CaseAside
		return problem
	}
	return nil
}

// problem returns the loss as a problem of a workload on a host. what follows the workload's name in the headline.
func (e dataLossError) problem(name, host, what string) *api.Problem {
	return &api.Problem{
		Severity: api.Warning,
		Code:     api.CodeAppData,
		Values:   api.Values{Name: name, Node: host},
		What:     api.AppSubject(name) + " " + what,
		Why:      e.why,
		Do:       e.advice,
	}
}

// copyProblem returns a problem if copying fails and the workload's copy is missing or older than two copy intervals.
// Otherwise it returns nil.
func (c *Controller) copyProblem(record *plan.Record, state workerState) *api.Problem {
	if !record.WantsCopies() || state.copyErr == nil {
		return nil
	}
	problem := &api.Problem{
		Severity: api.Warning,
		Code:     api.CodeAppCopy,
		Values:   api.Values{Name: record.Name},
		What:     api.AppSubject(record.Name) + " has no copy of its data",
		Why:      state.copyErr.Error(),
		Do:       "fix that, and type " + api.AppCommand("copy", record.Name),
	}
	if HasCopy(c.Hosts, record) {
		age := c.Hosts.Now().Sub(copyCurrentAt(record, state))
		if age <= 2*record.CopyInterval {
			return nil
		}
		problem.What = fmt.Sprintf("the copy of %s is %v old", api.AppSubject(record.Name), api.Age(age))
	}
	target := record.CopyTarget.Host
	if target != "" && !c.Hosts.Alive(target) && !c.Hosts.WasRemoved(target) {
		problem.Do = "switch " + target + " on; or choose another host with " + api.AppCommand("copy", record.Name, "--copy-on HOST")
	}
	if diskFailed(c.Hosts, target) {
		problem.Do = "replace the disk of " + target + "; or choose another host with " +
			api.AppCommand("copy", record.Name, "--copy-on HOST")
	}
	if record.NeedsLease() && !Usable(c.Hosts, target) {
		// Notifications group problems by host, so this one is sent together with the loss of the copy target.
		problem.Values.Node = target
	}
	return problem
}

// Metrics adds the age of each workload's copy to a set of metrics. Only the master knows it.
func (s *Service) Metrics(metrics *api.Set) {
	_, states := s.workerStates()
	for _, state := range states {
		if record := &state.record; record.Copy != nil && record.WantsCopies() {
			age := max(0, s.Hosts.Now().Sub(copyCurrentAt(record, state)))
			metrics.Add("relevo_app_copy_age_seconds", age.Seconds(), record.Name)
		}
	}
}
