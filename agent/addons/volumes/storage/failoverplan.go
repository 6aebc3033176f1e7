package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/plaintext"
)

// This file has what the owner sees of an automatic failover: its plan, its state and its problems.

// reportObstacleAfter is how long an obstacle lasts before it is a problem. A pod takes a while to start.
const reportObstacleAfter = 2 * time.Minute

// planAutoFailover applies --auto-failover, --failover-wait and --max-loss to the record, explains their effect in the
// plan, and refuses what cannot work. It runs after the rest of the request is planned.
func (d *Draft) planAutoFailover(ctx context.Context) error {
	record := d.Record
	spec := d.Request.App
	enable := spec.AutoFailover // nil if the flag is not given
	hasFlags := enable != nil || spec.FailoverWait != "" || spec.MaxLoss != ""
	changesInterval := record.AutoFailover != nil && spec.Every != "" // The new interval has to fit --max-loss.
	switch {
	case !hasFlags && !changesInterval:
		return nil
	case !d.operation().SetsAutoFailover && spec.Every == "":
		// The flags were given to a command that does not take them.
		d.Refuse("automatic failover is set with %s", api.AppCommand("copy", d.Record.Name, "--auto-failover"))
		return nil
	case enable != nil && !*enable: // Switch it off.
		before := *record
		record.AutoFailover = nil
		d.warnOfEndingFailover(&before)
		d.Warn("after the loss of " + record.Primary.Host + " it waits for `sudo relevo lost " +
			record.Primary.Host + "` or the fence device")
		return nil
	case enable == nil && record.AutoFailover == nil:
		d.Refuse("--failover-wait and --max-loss apply to an automatic failover: add --auto-failover")
		return nil
	case record.AutoFailover == nil: // Switch it on, with the defaults.
		record.AutoFailover = &plan.AutoFailover{MaxLoss: plan.DefaultMaxLoss}
		if had := record.Interval(); spec.Every == "" {
			if had != plan.DefaultInterval && had != plan.FailoverInterval {
				d.Warn("its " + plan.DurationFlag("--every", had) + " ends, since a failover needs a recent copy: " +
					api.AppCommand("copy", record.Name, "--every TIME --max-loss TIME") + " sets another")
			}
			record.SetInterval(plan.FailoverInterval)
		}
	}
	if d.Request.WholeHost != nil {
		if record.NeedsHostFence() && !*d.Request.WholeHost {
			d.Warn("its failover no longer relies on the fence of its whole host: " + api.ProtectCommand("NAME --fence") + " keeps that")
		}
		record.AutoFailover.WholeHost = *d.Request.WholeHost
	}
	d.parseDurationFlag("--failover-wait", spec.FailoverWait, &record.AutoFailover.Wait)
	d.parseDurationFlag("--max-loss", spec.MaxLoss, &record.AutoFailover.MaxLoss)
	// A copy is a whole interval old when the next begins, so a tighter limit would often block the failover.
	if !d.Refused() && record.AutoFailover.MaxLoss < 2*record.Interval() {
		d.Refuse("with a copy every %s, --max-loss has to be %s or more: raise it, or shorten --every",
			plan.FormatDuration(record.Interval()), plan.FormatDuration(2*record.Interval()))
	}
	if d.Refused() {
		return nil
	}
	d.explainAutoFailover()
	return d.checkAutoFailover(ctx)
}

// warnOfEndingFailover names the settings that end with the automatic failover. before is the record that had it.
func (d *Draft) warnOfEndingFailover(before *plan.Record) {
	if before.AutoFailover == nil {
		return
	}
	ended := plan.Record{AutoFailover: before.AutoFailover, CopyInterval: plan.FailoverInterval}
	if d.Request.App.Every == "" && before.Interval() != d.Record.Interval() {
		ended.SetInterval(before.Interval())
	}
	d.Warn("it is copied every " + plan.FormatDuration(d.Record.Interval()) + ", and these settings end: " + ended.Flags())
	if before.NeedsHostFence() {
		d.Warn("a later automatic failover relies on the fence of its host only after " + api.ProtectCommand("NAME --fence"))
	}
}

// explainAutoFailover adds the record's settings for automatic failover, and what they mean for the owner, to the plan.
func (d *Draft) explainAutoFailover() {
	settings := d.Record.AutoFailover
	delay := d.controller.failoverWait(settings)
	d.Plan.AutoFailover = &api.AutoFailover{Wait: delay.Seconds(), MaxLoss: settings.MaxLoss.Seconds()}
	d.Warn(fmt.Sprintf("it is copied every %s while it changes; when its host has been lost for %s, it starts from the last copy by itself, and lacks the later writes",
		plan.FormatDuration(d.Record.Interval()), plan.FormatDuration(delay)))
	d.Warn("a copy that lacks over " + plan.FormatDuration(settings.MaxLoss) + " waits for you")
	d.Warn(fmt.Sprintf("a host that cannot reach most voters for %.0f s suspends these pods until it can",
		d.Hosts.VolumeLease().TTL.Seconds()))
	d.Warn(warnStaged)
	// Say why the wait is longer than requested. A second's difference may come from rounding.
	if d.Request.App.FailoverWait != "" && settings.Wait < delay-time.Second {
		d.Warn("the wait cannot be shorter than the lease, which follows from lease_ttl")
	}
}

// explainStandby tells what an order begins or ends by its interval. stoodBy is [plan.Record.StandsBy] before it.
func (d *Draft) explainStandby(stoodBy bool) {
	switch record := d.Record; {
	case (d.Request.App.Every == "" && !d.IsNew()) || record.AutoFailover != nil:
	case record.CopyInterval == plan.FailoverInterval:
		d.Warn("it is copied every minute while it changes, and a drain or a reboot moves it without loss; when its host is lost, "+
			"it waits for that host, or for `sudo relevo lost HOST`", warnStaged)
	case stoodBy:
		d.Warn("`kubectl drain` no longer moves it, and a shutdown makes no last copy: those need --every 1m")
	}
}

const warnStaged = "the second host keeps the data twice, so that it can start at once"

// failoverWait returns how long a primary has to be silent before its volume moves: the owner's setting, but at least
// until the lease has expired.
func (c *Controller) failoverWait(settings *plan.AutoFailover) time.Duration {
	return max(settings.Wait, c.Hosts.VolumeLease().ExpiryWait()).Round(time.Second)
}

// parseDurationFlag parses the text of a flag into *into. Empty text leaves *into unchanged. An invalid or negative
// duration refuses the request.
func (d *Draft) parseDurationFlag(flag, text string, into *time.Duration) {
	if text == "" {
		return
	}
	if value, err := plaintext.Duration(text); err != nil || value < 0 {
		d.Refuse("%.30q is not a valid duration for %s: write it like 90s, 15m or 2h", text, flag)
	} else {
		*into = value
	}
}

// checkAutoFailover refuses automatic failover if the cluster could not fence the pods, or could not start them on the
// copy target.
func (d *Draft) checkAutoFailover(ctx context.Context) error {
	record := d.Record
	voters := d.Hosts.VoterNames()
	if !canProveLoss(d.Hosts) {
		d.Refuse("automatic failover needs %d voters, and the cluster has %d: join another host; or %s. %s",
			lease.VolumeVoters, len(voters), api.TiebreakerSteps, api.TiebreakerTerms)
	}
	if !d.Hosts.PodFailoverEnabled() {
		d.Refuse("automatic failover needs candidate.pod_failover, which finds lost hosts: switch it on, on each candidate, " + api.InConfig)
	}
	hosts, err := d.Survey(ctx, record, steps.Args{ProbeFence: true})
	if err != nil {
		return err
	}
	// Check the hosts on which the data ends up. If the data has to follow a gather route, the Final fields name them.
	primary := cmp.Or(d.FinalPrimary, record.Primary)
	copyTarget := cmp.Or(record.FinalCopyTarget, record.CopyTarget)
	for _, host := range hosts {
		hasData := host.Host == primary.Host || host.Host == copyTarget.Host
		switch {
		case !hasData && !slices.Contains(voters, host.Host) && !d.Hosts.IsCandidate(host.Host):
			// It has no part in a failover.
		case host.Now.IsZero(): // It has not answered the survey.
			d.Refuse("%s has to take part, and cannot be asked: %s", host.Host, host.Unavailable)
		case hasData && host.FenceProblem != "":
			d.Refuse("%s cannot silence pods: %s", host.Host, host.FenceProblem)
		}
	}
	if d.Refused() {
		return nil
	}
	if !d.operation().Installs { // An install has no pods to check yet.
		report, err := d.controller.examineTarget(ctx, record, copyTarget)
		if err != nil {
			d.Refuse("it cannot fail over by itself: %v; without --auto-failover it still gets copies and backups", err)
		}
		if report.Lacks != "" { // That can change at any time, so it is no reason to refuse.
			d.Warn("it could not come back on " + copyTarget.Host + " now: " + report.Lacks)
		}
	} else if copyTarget.Host == "" {
		d.Refuse("it cannot fail over by itself: no other host takes its copies")
	}
	return nil
}

// describeAutoFailover adds to a workload's status whether it would fail over now, and warns of slow or full disks.
func (c *Controller) describeAutoFailover(app *api.App, record *plan.Record, state workerState, recovery plan.Recovery) {
	if !record.NeedsLease() || !record.ShouldRun() {
		return
	}
	app.CopyInterval = state.copies.Measured(time.Now(), record.Interval()).Round(time.Second).Seconds()
	app.AutoFailover = &api.AutoFailover{
		Ready:   recovery.WhyManual == "",
		Why:     recovery.WhyManual,
		Wait:    c.failoverWait(record.AutoFailover).Seconds(),
		MaxLoss: record.AutoFailover.MaxLoss.Seconds(),
		Risks:   state.targetReport(record).Risks,
	}
	if state.copies.Shortest > record.AutoFailover.MaxLoss {
		app.Warnings = append(slices.Clip(app.Warnings), "its disks allow a copy only every "+
			plan.FormatDuration(state.copies.Shortest)+", so part of the time it would not fail over: raise --max-loss, or use faster disks")
	}
	if state.noRoomToStage {
		app.Warnings = append(slices.Clip(app.Warnings), record.CopyTarget.Host+
			" has no room for the data beside its copies, so a failover is slow or fails: free some")
	}
}

// noFailoverProblem returns a problem if a volume with automatic failover could not fail over now, and otherwise nil.
// It ignores brief obstacles, the time before the first check and copy, and what is reported elsewhere.
func (c *Controller) noFailoverProblem(record *plan.Record, state workerState) *api.Problem {
	// A pause and a lack of voters are problems of the cluster, and no command for this workload would help.
	if !record.NeedsLease() || !record.ShouldRun() || c.Hosts.Paused() || !canProveLoss(c.Hosts) {
		return nil
	}
	if c.awaitsReboot(record) {
		return nil
	}
	forecast := c.forecastFailover(record, state)
	// Waits means that something blocks a failover. The forecast covers all obstacles, including the copy's age.
	// state.guard has only the result of runGuard's last check: the host checked, the obstacle, and since when.
	blocked := state.guard.decision.Waits()
	// It is too early to warn if the present primary has not been checked, or there is no copy. Also, until this master
	// has compared the copy with the data (copyCheckedAt), the copy may look older than it is, so an obstacle counts
	// only if runGuard has found one too.
	startingUp := state.guard.host != record.Primary.Host ||
		!HasCopy(c.Hosts, record) ||
		(state.copyCheckedAt.IsZero() && !blocked)
	blockedBriefly := blocked && time.Since(state.guard.since) < reportObstacleAfter
	// A second host that is away warns at once, and that must not stop when its absence lifts the fence.
	if !forecast.Waits() || startingUp || (blockedBriefly && c.Hosts.Alive(record.Copy.Place.Host)) {
		return nil
	}
	return &api.Problem{
		Severity: api.Warning,
		Code:     api.CodeAppFailover,
		Values:   api.Values{Name: record.Name, Other: record.Primary.Host},
		What:     api.AppSubject(record.Name) + " would not fail over by itself",
		Why:      forecast.Err.Error(),
		Do: "fix that; or choose another host with " + api.AppCommand("copy", record.Name, "--copy-on HOST") +
			"; or type " + api.AppCommand("copy", record.Name, "--auto-failover=false"),
	}
}

// awaitsReboot reports whether relevo reboots a voter or the record's second host, which is not yet overdue. The status
// names that host, and the only remedy is to wait.
func (c *Controller) awaitsReboot(record *plan.Record) bool {
	return slices.ContainsFunc(append(slices.Clone(c.Hosts.VoterNames()), record.CopyTarget.Host), func(host string) bool {
		member, _ := c.Hosts.Member(host)
		absence := cluster.GossipedAbsence(member.Tags)
		return absence.Reason == cluster.HostReboots && c.Hosts.Now().Before(absence.Until)
	})
}

// movedProblem returns the warning that a volume has failed over, which writes it lacks, and how to get them back.
// Those writes were made on the old primary (recovery.From) after the last copy (recovery.Copied). They ended when that
// host's lease expired, at most one TTL after the host was last heard (recovery.Lost).
func (c *Controller) movedProblem(record *plan.Record, recovery *api.AppReturn) api.Problem {
	const layout = "2006-01-02 15:04:05"
	from := recovery.From
	advice := "switch " + from + " on, which puts its newer data aside; " +
		RestoreCommand(record.Name, " --dry-run") + " then lists that, and --copy goes back to it"
	if Usable(c.Hosts, from) && !isDataDiskError(c.stateOf(record.Name).retireErr, from) {
		advice = from + " answers again, and is about to put aside any newer data that it has"
	} else if c.Hosts.Alive(from) {
		advice = "its newer data is on the failed disk of " + from
	} else if c.Hosts.WasRemoved(from) {
		advice = "its newer data is on " + from + ", which was removed"
	}
	// If the old primary has returned and set its data aside, name that directory. Only the advice changes, so that the
	// owner is not notified again.
	for _, aside := range record.Asides {
		if aside.Host == from {
			advice = from + " has put its newer data aside, in " + steps.Dir(record.Name, record.Disk(from)) + "/" +
				aside.Name + "; " + RestoreCommand(record.Name, " --copy "+from+"/"+aside.Name) + " goes back to that, once its Node is Ready"
		}
	}
	return api.Problem{
		Severity: api.Warning,
		Code:     api.CodeAppMoved,
		Values:   api.Values{Name: record.Name, Node: from, Other: record.Primary.Host},
		What:     api.AppSubject(record.Name) + " has moved from " + from + " to " + record.Primary.Host,
		Why: "it lacks what was written from " + recovery.Copied.UTC().Format(layout) + " until the pods on " + from + " fell silent, at " +
			recovery.Lost.Add(c.Hosts.VolumeLease().TTL).UTC().Format(layout) + " UTC at the latest",
		Do: advice + "; " + c.acceptAdvice(record) + ", and ends this message",
	}
}
