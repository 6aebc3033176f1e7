package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/plaintext"
)

// This file has what the owner sees of an automatic failover: its plan, its state and its problems.

const (
	autoEvery      = time.Minute
	defaultMaxLoss = 10 * time.Minute
	// exposedAfter is how long an obstacle lasts before it is a problem. A pod takes a while to start.
	exposedAfter = 2 * time.Minute
)

// planAuto takes the options of an automatic failover, after the rest of the order is planned.
func (d *Draft) planAuto(ctx context.Context) error {
	record, spec := d.Record, d.Request.App
	switch asked := spec.AutoFailover; {
	case asked == nil && spec.FailoverWait == "" && spec.MaxLoss == "" && (record.Auto == nil || spec.Every == ""):
		return nil
	case !d.operation().SetsAutoFailover && spec.Every == "":
		d.Refuse("automatic failover is set with %s", api.AppCommand("copy", d.Record.Name, "--auto-failover"))
		return nil
	case asked != nil && !*asked:
		if record.Auto != nil && spec.Every == "" && record.Every == autoEvery {
			record.Every = defaultEvery
		}
		record.Auto = nil
		d.Note("after the loss of " + record.On.Host + " it waits for `sudo relevo lost " + record.On.Host + "` or the fence device")
		return nil
	case asked == nil && record.Auto == nil:
		d.Refuse("--failover-wait and --max-loss apply to an automatic failover: add --auto-failover")
		return nil
	case record.Auto == nil:
		if record.Auto = (&plan.Auto{MaxLoss: defaultMaxLoss}); spec.Every == "" {
			record.Every = autoEvery
		}
	}
	d.parseTime("--failover-wait", spec.FailoverWait, &record.Auto.Wait)
	d.parseTime("--max-loss", spec.MaxLoss, &record.Auto.MaxLoss)
	if !d.Refused() && record.Auto.MaxLoss < 2*record.Every {
		d.Refuse("with a copy every %s, --max-loss has to be %s or more: raise it, or shorten --every", plan.FormatDuration(record.Every), plan.FormatDuration(2*record.Every))
	}
	if d.Refused() {
		return nil
	}
	d.Plan.AutoFailover = &api.AutoFailover{Wait: d.controller.failoverWait(record.Auto).Seconds(), MaxLoss: record.Auto.MaxLoss.Seconds()}
	d.Note(fmt.Sprintf("it is copied every %s while it changes; when its host has been lost for %s, it starts from the last copy by itself, and lacks the later writes",
		plan.FormatDuration(record.Every), plan.FormatDuration(d.controller.failoverWait(record.Auto))),
		"a copy that lacks over "+plan.FormatDuration(record.Auto.MaxLoss)+" waits for you",
		fmt.Sprintf("a host that cannot reach most voters for %.0f s suspends these pods until it can", d.Hosts.VolumeLease().TTL.Seconds()),
		"the second host keeps the data twice, so that it can start at once")
	if spec.FailoverWait != "" && record.Auto.Wait < d.controller.failoverWait(record.Auto)-time.Second {
		d.Note("the wait cannot be shorter than the lease, which follows from lease_ttl")
	}
	return d.checkAuto(ctx)
}

func (t *Term) failoverWait(a *plan.Auto) time.Duration {
	return max(a.Wait, t.Hosts.VolumeLease().Wait()).Round(time.Second)
}

func (d *Draft) parseTime(flag, text string, into *time.Duration) {
	if text == "" {
		return
	}
	if value, err := plaintext.Duration(text); err != nil || value < 0 {
		d.Refuse("%.30q is no time for %s: write it like 90s, 15m or 2h", text, flag)
	} else {
		*into = value
	}
}

// checkAuto refuses what cannot be fenced, or could not start elsewhere.
func (d *Draft) checkAuto(ctx context.Context) error {
	record, voters := d.Record, d.Hosts.VoterNames()
	if len(voters) < lease.VolumeVoters {
		d.Refuse("automatic failover needs %d voters, and the cluster has %d: only a majority without the lost host can tell that its lease has ended; join another host", lease.VolumeVoters, len(voters))
	}
	if !d.Hosts.WatchesPods() {
		d.Refuse("automatic failover needs candidate.pod_failover, which finds lost hosts: switch it on in relevo.yaml of the candidates")
	}
	hosts, err := d.Survey(ctx, record, steps.Args{Fence: true})
	if err != nil {
		return err
	}
	on, second := cmp.Or(d.Last, record.On), cmp.Or(record.LastSecond, record.Second)
	for _, h := range hosts {
		hasData := h.Host == on.Host || h.Host == second.Host
		switch {
		case !hasData && !slices.Contains(voters, h.Host) && !d.Hosts.IsCandidate(h.Host):
		case h.Now.IsZero():
			d.Refuse("%s has to take part, and cannot be asked: %s", h.Host, h.Absent)
		case !h.Leases:
			d.Refuse("the relevo of %s is too old for automatic failover: upgrade it", h.Host)
		case hasData && h.Unfenced != "":
			d.Refuse("%s cannot silence pods: %s", h.Host, h.Unfenced)
		}
	}
	if !d.Refused() && !d.operation().Installs {
		if err := d.controller.checkSecond(ctx, record, second); err != nil {
			d.Refuse("it cannot fail over by itself: %v", err)
		}
	} else if !d.Refused() && second.Host == "" {
		d.Refuse("it cannot fail over by itself: no other host takes its copies")
	}
	return nil
}

// describeAuto adds the state of an automatic failover.
func (t *Term) describeAuto(a *api.App, r *plan.Record, m memo) {
	if !r.Leased() || !r.Runs() {
		return
	}
	a.CopyInterval = max(r.Every, m.interval).Round(time.Second).Seconds()
	a.AutoFailover = &api.AutoFailover{Ready: true, Wait: t.failoverWait(r.Auto).Seconds(), MaxLoss: r.Auto.MaxLoss.Seconds()}
	if forecast := t.forecastFailover(r, m); forecast.Waits() {
		a.AutoFailover.Ready, a.AutoFailover.Why = false, forecast.Err.Error()
	}
	if m.interval > r.Auto.MaxLoss {
		a.Warnings = append(slices.Clip(a.Warnings), "its disks allow a copy only every "+plan.FormatDuration(m.interval)+", so part of the time it would not fail over: raise --max-loss, or use faster disks")
	}
	if m.unstaged {
		a.Warnings = append(slices.Clip(a.Warnings), r.Second.Host+" has no room for the data beside its copies, so a failover is slow or fails: free some")
	}
}

// exposed returns the problem of a record that has been unable to fail over for a while. A pause is a problem of its own.
func (t *Term) exposed(r *plan.Record, m memo) (p api.Problem, found bool) {
	if !r.Leased() || !r.Runs() || t.Hosts.Paused() {
		return p, false
	}
	forecast := t.forecastFailover(r, m)
	blocked := m.guarded.decision.Waits()
	startingUp := m.guarded.host != r.On.Host || !HasCopy(t.Hosts, r) || m.checked.IsZero() && !blocked
	blockedBriefly := blocked && time.Since(m.guarded.since) < exposedAfter
	if !forecast.Waits() || startingUp || blockedBriefly {
		return p, false
	}
	return api.Problem{Severity: api.Warning, Code: api.CodeAppFailover, Values: api.Values{Name: r.Name, Other: r.On.Host},
		What: api.AppSubject(r.Name) + " would not fail over by itself", Why: forecast.Err.Error(),
		Do: "fix that; or type " + api.AppCommand("copy", r.Name, "--auto-failover=false")}, true
}

// moved is the one message about an automatic failover. It stays the same problem when the former host returns.
func (t *Term) moved(r *plan.Record, back *api.AppReturn) api.Problem {
	const layout = "2006-01-02 15:04:05"
	from := back.From
	do := "switch " + from + " on, which puts its newer data aside; " + RestoreCommand(r.Name, " --dry-run") + " then lists that, and --copy goes back to it"
	for _, a := range r.Asides {
		if a.Host == from {
			do = from + " has put its newer data aside, in " + steps.Dir(r.Name, r.Disk(from)) + "/" + a.Name + "; " + RestoreCommand(r.Name, " --copy "+from+"/"+a.Name) + " goes back to that"
		}
	}
	return api.Problem{Severity: api.Warning, Code: api.CodeAppMoved, Values: api.Values{Name: r.Name, Node: from, Other: r.On.Host},
		What: api.AppSubject(r.Name) + " has moved from " + from + " to " + r.On.Host,
		Why: "it lacks what was written from " + back.Copied.UTC().Format(layout) + " until the pods on " + from + " fell silent, at " +
			back.Lost.Add(t.Hosts.VolumeLease().TTL).UTC().Format(layout) + " UTC at the latest",
		Do: do + "; " + api.AppCommand("copy", r.Name, flagAcceptLoss) + " keeps the present data, and ends this message"}
}

// aboutToMove reports whether the host of a record is silent, and the owner need not decide anything yet.
func (t *Term) aboutToMove(r *plan.Record, m memo) bool {
	g := m.guarded
	if !r.Leased() || t.Hosts.Alive(r.On.Host) || r.Copy == nil || !t.Hosts.Alive(r.Copy.Place.Host) || t.Hosts.Paused() {
		return false
	}
	if r.Revokes() || g.decision.Reason == plan.ReasonLeaseHeld || g.decision.Reason == plan.ReasonStraggler {
		return true
	}
	// Other obstacles are normal until the lease has had time to expire.
	stuck := g.decision.Waits() && time.Since(g.since) >= t.Hosts.VolumeLease().Wait()
	return r.CanFailOver() && !stuck
}
