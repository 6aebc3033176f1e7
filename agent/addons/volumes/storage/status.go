package storage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/plaintext"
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
// copy error is still reported, or has a dead mount.
func (c *Controller) updateDownCounts() {
	var all []api.App
	for _, workload := range c.workloads {
		states, _ := workload.States(kube.WithView(c.ctx)) // An API that fails is a problem of its own.
		all = append(all, states...)
	}
	for _, app := range all {
		c.updatePressure(app)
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
		mayHaveRestarted := w.state.deadMountOn == app.Board && w.state.copyErr == nil
		if staysDown || recovered || mayHaveRestarted {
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

// Describe returns the status of a workload as `relevo app` and `relevo volume` show it.
func (c *Controller) Describe(record *plan.Record, pods []kube.Pod) api.App {
	state := c.stateOf(record.Name)
	release := record.DisplayRelease()
	app := api.App{
		Name:     record.Name,
		AppInfo:  release.Info,
		Own:      release.Own,
		Board:    record.Primary.Host,
		Home:     record.Home.Host,
		Folder:   plan.DataFolder(record.Name, record.Primary),
		CameBack: record.CameBack(),
		Failed:   record.Failed,
		Warnings: record.Warnings,
		AsideOn:  record.AsideOn,
		Settings: c.settingsOf(record),
	}
	app.URL, app.ByAddress = release.Address.URLs(c.VIP)
	if HasCopy(c.Hosts, record) {
		app.CopyBoard = record.Copy.Place.Host
		app.Copied = copyCurrentAt(record, state)
		app.CopyPause = record.Copy.Pause.Seconds()
		describeCopies(&app, record, state.copies)
	}
	situation := c.situationWithOutlook(record, state)
	recovery := plan.DecideRecovery(situation)
	app.Remedies = api.JoinRemedies(recovery.Remedies)
	if situation.Fault != plan.NoFault {
		app.Remedies = cmp.Or(app.Remedies, api.NoRemedyNeeded)
	}
	if problem := dataProblem(record, state, situation); problem != nil {
		app.Warnings = append(slices.Clip(app.Warnings), explain(*problem))
	} else if state.copyErr != nil && record.WantsCopies() {
		uncopied := "its data is not copied: " + state.copyErr.Error()
		if situation.Fault == plan.FaultDataDisk {
			uncopied = strings.TrimSuffix(uncopied+": "+situation.Advice(recovery.Remedies), ": ")
		}
		app.Warnings = append(slices.Clip(app.Warnings), uncopied)
	}
	for _, problem := range c.lostWrites(record, state) {
		app.Warnings = append(slices.Clip(app.Warnings), explain(problem))
	}
	if problem := c.disputeProblem(record); problem != nil {
		app.Warnings = append(slices.Clip(app.Warnings), explain(*problem))
	}
	c.describeAutoFailover(&app, record, state, recovery)
	c.describeState(&app, record, state, situation, pods)
	return app
}

// settingsOf returns [api.App.Settings].
func (c *Controller) settingsOf(record *plan.Record) *api.AppSpec {
	settings := &api.AppSpec{AutoFailover: new(record.AutoFailover != nil), Every: plaintext.FormatDuration(record.Interval())}
	if record.CopyTargetPinned {
		settings.CopyOn = record.CopyTarget.Host
	}
	if auto := record.AutoFailover; auto != nil {
		settings.FailoverWait = plaintext.FormatDuration(c.failoverWait(auto))
		settings.MaxLoss = plaintext.FormatDuration(auto.MaxLoss)
	}
	if release := record.DisplayRelease(); release.Address.Port != 0 {
		address := release.Address
		settings.Host = address.Host
		settings.Plain = new(!release.HasCertificate())
		if !address.HasIngress() {
			settings.Port = address.Port
		}
		settings.Cloudy = &address.Cloudy
		settings.Domains = &address.Domains
	}
	return settings
}

// explain returns the evidence of a problem, followed by its advice if it has any.
func explain(p api.Problem) string { return strings.TrimSuffix(p.Why+": "+p.Do, ": ") }

// describeState sets whether a workload is working, removed, stopped, waiting, down or running, and why.
func (c *Controller) describeState(app *api.App, record *plan.Record, state workerState, situation plan.Situation, pods []kube.Pod) {
	recovery := plan.DecideRecovery(situation)
	unready := slices.IndexFunc(pods, func(p kube.Pod) bool { return !p.Ready() && p.Metadata.DeletionTimestamp == "" })
	// The first case that applies wins. An operation that only waits for pods on a silent primary makes no progress, so
	// it is left to the cases that report that host.
	work := record.Work
	switch {
	case work != nil && ((!work.OnlyAwaitsPods() && !work.IsParked()) || c.Hosts.Alive(record.Primary.Host)):
		app.State = api.AppWorking
		app.Work = new(work.Progress())
		app.Work.Note = state.progress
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
	case recovery.Moving && situation.Fault == plan.FaultSilent:
		app.State = api.AppWaiting
		app.Why = record.Primary.Host + " does not answer; if it stays lost for " +
			plan.FormatDuration(c.failoverWait(record.AutoFailover)) + ", this moves to " + record.Copy.Place.Host + " by itself"
	case recovery.Checking:
		app.State = api.AppWaiting
		app.Why = record.Primary.Host + " does not answer, and " + recovery.WhyManual
	case situation.Fault == plan.FaultFull && unready >= 0:
		app.State = api.AppDown
		app.Why = explain(situation.Problem(recovery))
	case situation.Fault.Silences():
		app.State = api.AppWaiting
		app.Why = explain(situation.Problem(recovery))
		if situation.Fault == plan.FaultOff {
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

// dataProblem returns a problem if a workload's data is gone, emptied, on a failed disk, or out of its pods' reach.
func dataProblem(record *plan.Record, state workerState, situation plan.Situation) *api.Problem {
	loss, found := errors.AsType[dataLossError](state.copyErr)
	switch {
	case !record.WantsCopies(): // No scheduled copy looks at its data, so the evidence may be outdated.
		return nil
	case situation.Fault == plan.FaultDisk || (situation.Fault == plan.FaultDeadMount && !found),
		situation.Fault == plan.FaultDataGone && situation.Copy == plan.CopyUsable:
		return new(situation.Problem(plan.DecideRecovery(situation)))
	case !found && record.Shrunk == nil:
		return nil
	case !found:
		loss = dataEmptiedError(record, "was emptied, or has lost over nine tenths of its size", " --copy "+record.Shrunk.Before)
	}
	return loss.problem(record.Name, record.Primary.Host, "may have lost its data")
}

// Progress returns what the worker of a record is waiting for, or "".
func (c *Controller) Progress(name string) string { return c.stateOf(name).progress }

// MissingClaims returns the claims whose directory the last copy did not find.
func (c *Controller) MissingClaims(name string) []string { return c.stateOf(name).missingClaims }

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
		if record.Name == "" { // It is not loaded yet.
			continue
		}
		if problem := controller.worstProblem(record, state); problem != nil {
			problems = append(problems, *problem)
		}
		problems = append(problems, controller.lossProblems(record, state)...)
		if problem := controller.disputeProblem(record); problem != nil {
			problems = append(problems, *problem)
		}
	}
	records := controller.knownRecords()
	slices.SortStableFunc(records, func(a, b plan.Record) int { return cmp.Compare(a.Name, b.Name) })
	for _, workload := range controller.workloads {
		problems = append(problems, workload.Problems(records)...)
	}
	return problems
}

// worstProblem returns the most urgent problem of one workload. It returns nil if there is none, or while a failover or
// another operation may still solve it.
func (c *Controller) worstProblem(record *plan.Record, state workerState) *api.Problem {
	situation := c.situationOf(record, state)
	recovery := plan.DecideRecovery(situation)
	if situation.IsStuck() || (situation.Fault == plan.FaultFull && !recovery.Moving) {
		return new(situation.Problem(recovery))
	}
	primarySilent := record.ShouldRun() && situation.Fault.Silences()
	// An operation is stuck while the primary is silent but not known to be off.
	workProceeds := record.Work != nil && (!primarySilent || situation.Fault == plan.FaultOff)
	// If that leaves pods down for long, package workloads raises the alarm.
	if workProceeds || recovery.Moving || recovery.Checking {
		return nil
	}
	if primarySilent {
		return new(situation.Problem(recovery))
	}
	if problem := dataProblem(record, state, situation); problem != nil {
		return problem
	}
	problem := c.serviceProblem(record, state)
	if problem != nil && situation.Fault == plan.FaultDataDisk { // That is its cause.
		problem.Values.Node = situation.Host.Host
		problem.Values.Other = situation.CopyHost
		problem.Do = situation.Advice(recovery.Remedies)
		problem.Remedies = api.JoinRemedies(recovery.Remedies)
	}
	return problem
}

// serviceProblem returns a problem if a workload does not run, is not copied, or would not fail over.
func (c *Controller) serviceProblem(record *plan.Record, state workerState) *api.Problem {
	staysDown := state.downChecks > 1 // A single check may only have met a restart.
	if record.ShouldRun() && staysDown {
		what := " does not run"
		if record.Namespace() != "" && api.AppService(record.Name) == "" { // Its other services may.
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
	if record.StandsBy() && !Usable(c.Hosts, target) {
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
