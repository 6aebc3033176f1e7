package storage

import (
	"context"
	"errors"
	"slices"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// maxAsides is how many set-aside directories a record lists. All stay on their disks.
const maxAsides = 4

// retireStaleData takes the outdated data on a former primary out of use. If the data still equals the copy noted in
// EqualCopy, the host keeps it as an ordinary copy; otherwise it sets the data aside. HasLostWrites means that the
// workload restarted from an earlier copy (Replacement), so this data may have writes that exist nowhere else. It is
// then listed in record.Asides, for the owner to restore or give up. The caller saves the record.
func (t *Task) retireStaleData(ctx context.Context, host string) error {
	record := t.Record
	for _, stale := range record.Stale {
		// If the host has become the primary again, its data is in use and must stay.
		if stale.Place.Host != host || host == record.Primary.Host {
			continue
		}
		var asideName string // stays empty if nothing is set aside
		err := t.RunOnHost(ctx, stale.Place, steps.Retire, steps.Args{Copy: stale.EqualCopy}, &asideName)
		t.updateState(func(state *workerState) {
			state.retireErr = err
			state.retireHost = host
		})
		if err != nil {
			return err
		}
		if stale.HasLostWrites && asideName != "" {
			// Drop the oldest entries to stay within maxAsides.
			kept := record.Asides[max(0, len(record.Asides)-maxAsides+1):]
			record.Asides = append(kept, plan.Aside{Host: host, Name: asideName, Replacement: stale.Replacement})
			if host == record.ReturnTo.Host {
				record.ReturnAside = asideName
			}
		}
	}
	record.ClearStale(host)
	return nil
}

// compareAsides compares each new set-aside directory with the copy that replaced it. If they are equal, no write was
// lost, and the directory is dropped from the record. A failed comparison counts as a difference.
func (t *Task) compareAsides(ctx context.Context) {
	var differing []plan.Aside
	for _, aside := range t.Record.Asides {
		if !aside.Uncompared() || !t.equalsReplacement(ctx, aside) {
			// Leaving Replacement out marks the entry as compared.
			differing = append(differing, plan.Aside{Host: aside.Host, Name: aside.Name})
		}
	}
	t.Record.Asides = differing
}

// equalsReplacement reports whether set-aside data has the same content as the copy that replaced it. Each host
// computes a checksum; if one cannot, the answer is no.
func (t *Task) equalsReplacement(ctx context.Context, aside plan.Aside) bool {
	replacement := aside.Replacement
	asidePlace := plan.Place{Host: aside.Host, Disk: t.Record.Disk(aside.Host)}
	// Digest hashes the directory named by Aside, or else the host's newest copy. Copy is only a precondition: if the
	// files' metadata does not match it, Digest fails without reading them.
	var asideSum, copySum string
	err := t.RunOnHost(ctx, asidePlace, steps.Digest, steps.Args{Copy: &replacement.Copy, Aside: aside.Name}, &asideSum)
	if err != nil {
		return false
	}
	err = t.RunOnHost(ctx, replacement.Place, steps.Digest, steps.Args{Copy: &replacement.Copy}, &copySum)
	return err == nil && asideSum == copySum
}

// undecidedAsides returns the set-aside data that the owner has yet to restore or give up. These are the entries that
// have already been compared with the copy that replaced them, since compareAsides drops those that equal it.
func undecidedAsides(record *plan.Record) []plan.Aside {
	return slices.DeleteFunc(slices.Clone(record.Asides), plan.Aside.Uncompared)
}

// asideError describes set-aside data that may have lost writes, with the ways to restore it or give it up. A restore
// is refused while the host with that data is away, so the advice is then to bring it back.
func (c *Controller) asideError(record *plan.Record, aside plan.Aside) dataLossError {
	const hasData = " has put aside data that may be newer than the copy which replaced it"
	host := aside.Host
	unusable := func(state, remedy string) dataLossError {
		return dataLossError{
			why:    host + hasData + ", and " + state,
			advice: "to go back to that, first " + remedy + "; or " + c.acceptAdvice(record),
		}
	}
	switch {
	case diskFailed(c.Hosts, host):
		return unusable("its disk has failed since", "repair the disk of "+host)
	case c.Hosts.Alive(host):
		return dataLossError{
			why:    host + " is back, and" + hasData,
			advice: RestoreCommand(record.Name, " --copy "+host+"/"+aside.Name) + " goes back to that, and " + c.acceptAdvice(record),
		}
	case c.Hosts.WasRemoved(host):
		return unusable("was removed since", "let "+host+" join again (`relevo token create`)")
	}
	return unusable("does not answer", "switch "+host+" on, or start its agent")
}

// acceptAdvice names a command that accepts a loss. That of a single workload also makes a copy, so it is refused
// without a usable primary and a copy target.
func (c *Controller) acceptAdvice(record *plan.Record) string {
	if Usable(c.Hosts, record.Primary.Host) && record.CopyTarget.Host != "" {
		return api.AppCommand("copy", record.Name, flagAcceptLoss) + " keeps the present data"
	}
	return "`sudo relevo workloads accept-loss` keeps the present data of all services"
}

// lostWrites returns a problem for each set of newer writes on a host that has returned, the oldest first.
func (c *Controller) lostWrites(record *plan.Record, state workerState) (problems []api.Problem) {
	add := func(host string, loss dataLossError) {
		problem := loss.problem(record.Name, host, "runs without its last writes on "+host)
		problem.Case = api.CaseAside
		problems = append(problems, *problem)
	}
	for _, aside := range undecidedAsides(record) {
		add(aside.Host, c.asideError(record, aside))
	}
	for _, stale := range record.Stale {
		host := stale.Place.Host
		var err error
		if diskFailed(c.Hosts, host) {
			err = errDiskFailed
		} else if c.Hosts.Alive(host) && state.retireHost == host {
			err = state.retireErr
		}
		interrupted := errors.Is(err, context.Canceled) || errors.Is(err, jobs.ErrSilent)
		if stale.HasLostWrites && err != nil && !interrupted {
			add(host, dataLossError{
				why:    host + " is back, but its data, which may be newer than the copy that replaced it, cannot be read: " + err.Error(),
				advice: "connect or repair the disk of " + host + ", and relevo looks again by itself; or " + c.acceptAdvice(record),
			})
		}
	}
	return problems
}

// lossProblems returns one problem for each host with writes that a record's data lacks. No other problem hides these,
// since each new write makes it more costly to go back.
func (c *Controller) lossProblems(record *plan.Record, state workerState) (problems []api.Problem) {
	if recovery := record.UnacceptedFailover(); recovery != nil && record.ShouldRun() {
		problems = append(problems, c.movedProblem(record, recovery))
	}
	restoresAside := record.Work != nil && record.Work.Aside != ""
	if record.Removed || record.HasNoClaimsLeft() || restoresAside {
		return problems
	}
	for _, problem := range slices.Backward(c.lostWrites(record, state)) {
		if !slices.ContainsFunc(problems, func(p api.Problem) bool { return p.Values.Node == problem.Values.Node }) {
			problems = append(problems, problem)
		}
	}
	return problems
}

// describeLosses returns the choice that each of the record's [Controller.lossProblems] leaves to the owner.
func (c *Controller) describeLosses(record *plan.Record, state workerState) (losses []api.Loss) {
	for _, problem := range c.lossProblems(record, state) {
		loss := api.Loss{App: record.Name, Host: problem.Values.Node}
		for _, aside := range undecidedAsides(record) { // The newest is the last.
			if aside.Host == loss.Host && Usable(c.Hosts, loss.Host) {
				loss.Copy = aside.Host + "/" + aside.Name
			}
		}
		if recovery := record.CameBack(); recovery != nil && recovery.From == loss.Host && (recovery.Kind == api.MoveFailover || recovery.Kind == api.MoveLost) {
			loss.Copied = recovery.Copied
			loss.Moved = recovery.At
		}
		losses = append(losses, loss)
	}
	return losses
}
