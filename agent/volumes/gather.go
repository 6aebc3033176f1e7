package volumes

import (
	"context"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/volumes/claims"
)

// The claims of a namespace are copied at one instant, so they have to be on one host. Where the scheduler has spread
// them, the protected ones move to each other host in turn, and the claims there join them. These are the ordinary
// moves and joins, so a failure or a power cut leaves a namespace that runs, and that is protected in part.

// refuseSpread leaves it to the operator whether pods are restarted for new claims on other hosts.
func (d *draft) refuseSpread(others []group) {
	where := []string{api.SomeOf(d.Record.ClaimNames()) + " on " + d.Record.On.Host}
	for _, g := range others {
		where = append(where, api.SomeOf(g.names())+" on "+g.host.Host)
	}
	d.refuseClaim(others[0].claims[0].Name, "its volumes are spread over hosts (%s): %s brings them together", strings.Join(where, "; "), api.AppCommand("protect", d.Record.Name))
}

// firstGroup returns the one that moves first: the smallest, unless that is already where all are to be.
func (d *draft) firstGroup(groups []group) group {
	if len(groups) > 1 && groups[0].host.Host == d.ParseHost(d.Request.App.On) {
		return groups[1]
	}
	return groups[0]
}

// planGather plans the moves, which end on the host last if that is named. It returns what all claims need.
func (d *draft) planGather(hosts []plan.HostInfo, others []group, last string, need plan.Need) plan.Need {
	record, from := d.Record, d.Record.On.Host
	if i := slices.IndexFunc(others, func(g group) bool { return g.host.Host == last }); i >= 0 {
		others = slices.Concat(others[:i], others[i+1:], others[i:i+1])
	} else if last != "" && (last != from || len(others) > 0) {
		others = append(others, group{host: plan.HostInfo{Place: plan.Place{Host: last}}})
	}
	moving := record.ClaimNames()
	for _, g := range others {
		users, theirs := d.consumers.Of(moving...), d.consumers.Of(g.names()...)
		to, why := plan.Choose(hosts, need, g.host.Host, "")
		if pods := users.Repelling(theirs); pods != "" {
			why = append(why, pods+" must run on different hosts")
		}
		if uncopied := users.Templates().Uncopied(); uncopied != "" {
			why = append(why, uncopied)
		}
		if tied := d.inv.tie(d.consumers, moving, record.Namespace(), func(v claims.Volume) bool { return record.Excludes(v.Spec.ClaimRef.Name) }); tied != "" {
			why = append(why, tied)
		}
		d.refuseBare(users)
		if len(why) > 0 && len(g.claims) == 0 {
			d.Plan.Obstacles = append(d.Plan.Obstacles, why...)
		} else if len(why) > 0 {
			d.refuseClaim(g.claims[0].Name, "%s cannot join %s on %s: %s", api.SomeOf(moving), api.SomeOf(g.names()), g.host.Host, strings.Join(why, "; "))
		}
		d.Plan.Moves = append(d.Plan.Moves, api.SomeOf(moving)+" from "+from+" to "+g.host.Host+"; their pods restart")
		record.Gather = append(record.Gather, g.host.Host)
		d.Last, from, moving = to, g.host.Host, append(moving, g.names()...)
		need.Size += g.size
		need.Memory += requestedMemory(theirs)
	}
	return need
}

// planSecondOfGather chooses the second host for the end of the moves. Until then the copies serve the moves.
func (d *draft) planSecondOfGather(hosts []plan.HostInfo, need plan.Need, named string) {
	record := d.Record
	if !record.Chosen || record.Second.Host == d.Last.Host {
		record.Second = plan.Place{}
	}
	d.PlanSecond(hosts, need, d.Last, named)
	record.LastSecond = record.Second
	for _, h := range hosts {
		if h.Host == record.Gather[0] {
			record.Second = h.Place
		}
	}
}

// continueGather begins the next part of bringing the claims together: the data moves to the next host of the route,
// or, if it is there, that host's claims join it. If that is refused, the gathering fails.
func (t *Workload) continueGather(ctx context.Context, current *storage.Task) error {
	record := current.Record
	nextHost := record.Gather[0]
	arrived := nextHost == record.On.Host
	request := automaticProtect(record.Name)
	if !arrived {
		request.Verb, request.App.On = api.VerbAppMove, nextHost
	}
	d := current.NewDraft(request)
	planned := d.Record
	if arrived && len(record.Gather) == 1 {
		planned.Second, planned.LastSecond = record.LastSecond, plan.Place{}
	}
	if err := t.Plan(ctx, d); err != nil {
		return err
	}
	if d.Refused() {
		record.Gather, record.Failed = nil, &api.AppFailure{Verb: api.VerbVolumeProtect, Why: d.Plan.Obstacles[0]}
		return nil
	}
	d.BeginWork()
	if arrived {
		planned.Gather = planned.Gather[1:]
	}
	*record = *planned
	return nil
}

// automaticProtect returns the request with which the master itself brings a record in line with its claims.
func automaticProtect(name string) storage.Request {
	return storage.Request{Order: api.Order{Verb: api.VerbVolumeProtect, To: name, App: &api.AppSpec{}}, Admin: true, Automatic: true}
}
