package volumes

import (
	"context"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
)

// The claims of a namespace are copied at one instant, so they have to be on one host. Where the scheduler has spread
// them, the protected ones move to each other host in turn, and the claims there join them. These are the ordinary
// moves and joins, so a failure or a power cut leaves a namespace that runs, and that is protected in part.

// refuseSpread refuses to protect new claims on other hosts than the primary automatically. Bringing them together
// restarts pods, which the operator has to ask for.
func (d *draft) refuseSpread(others []claimGroup) {
	where := []string{api.SomeOf(d.Record.ClaimNames()) + " on " + d.Record.Primary.Host}
	for _, group := range others {
		where = append(where, api.SomeOf(group.names())+" on "+group.host.Host)
	}
	advice := api.AppCommand("protect", d.Record.Name)
	protected := d.consumers.Mounting(d.Record.ClaimNames()...)
	for _, group := range others {
		for _, claim := range group.names() {
			if protected.SpreadPair(d.consumers.Mounting(claim)) != "" {
				advice = api.AppCommand("protect", d.division.services[claim]) + " protects that replica where it is, and " +
					api.AppCommand("protect", d.Record.Name, "--on", group.host.Host)
			}
		}
	}
	d.refuseClaim(others[0].claims[0].Name, "its volumes are spread over hosts (%s): %s brings them together",
		strings.Join(where, "; "), advice)
}

// firstGroup chooses the group of claims whose host becomes the first primary. Its data then moves to each other
// group's host, so the smallest group is best; groups is sorted by size. If --on names that group's host as the final
// destination, the second smallest is chosen.
func (d *draft) firstGroup(groups []claimGroup) claimGroup {
	if len(groups) > 1 && groups[0].host.Host == d.ApplyHostFlag(d.Request.App.On) {
		return groups[1]
	}
	return groups[0]
}

// planGather plans how claims on several hosts are brought to one: the protected data moves to the host of each group
// in others in turn, and picks up the claims there. The route ends on finalHost, if given. It sets record.GatherRoute
// and d.FinalPrimary, and refuses moves that cannot work. It returns need plus the disk space and memory of all
// groups.
func (d *draft) planGather(hosts []plan.HostInfo, others []claimGroup, finalHost string, need plan.Need) plan.Need {
	record := d.Record
	from := d.Record.Primary.Host
	if i := slices.IndexFunc(others, func(g claimGroup) bool { return g.host.Host == finalHost }); i >= 0 {
		others = slices.Concat(others[:i], others[i+1:], others[i:i+1]) // That group comes last.
	} else if finalHost != "" && (finalHost != from || len(others) > 0) {
		// The final host has no claims to add, so an empty group stands for the last move.
		others = append(others, claimGroup{host: plan.HostInfo{Place: plan.Place{Host: finalHost}}})
	}
	moving := record.ClaimNames()
	for _, group := range others {
		movingConsumers := d.consumers.Mounting(moving...)
		residentConsumers := d.consumers.Mounting(group.names()...)
		const excludeNoHost = ""
		to, obstacles := plan.ChooseHost(hosts, need, group.host.Host, excludeNoHost) // It only checks the named host.
		obstacles = append(obstacles, d.podObstacles(moving, movingConsumers, residentConsumers)...)
		d.refuseBarePods(movingConsumers)
		if len(obstacles) > 0 && len(group.claims) == 0 { // The move to finalHost: there is no claim to advise excluding.
			d.Plan.Obstacles = append(d.Plan.Obstacles, obstacles...)
		} else if len(obstacles) > 0 {
			d.refuseClaim(group.claims[0].Name, "%s cannot join %s on %s: %s", api.SomeOf(moving), api.SomeOf(group.names()), group.host.Host, strings.Join(obstacles, "; "))
		}
		d.Plan.Moves = append(d.Plan.Moves, api.SomeOf(moving)+" from "+from+" to "+group.host.Host+"; their pods restart")
		record.GatherRoute = append(record.GatherRoute, group.host.Host)
		// The next move starts here, and carries this group's claims too.
		d.FinalPrimary = to
		from = group.host.Host
		moving = append(moving, group.names()...)
		need.Size += group.size
		need.Memory += residentConsumers.RequestedMemory()
	}
	return need
}

// podObstacles returns the reasons why movingConsumers, the pods and workloads of the claims named in moving, could not
// run on the host of residentConsumers: an anti-affinity, or a host path or excluded claim that would stay behind.
func (d *draft) podObstacles(moving []string, movingConsumers, residentConsumers claims.Consumers) (obstacles []string) {
	record := d.Record
	if pods := movingConsumers.AntiAffinePair(residentConsumers); pods != "" {
		obstacles = append(obstacles, pods+" must run on different hosts")
	} else if pods := movingConsumers.SpreadPair(residentConsumers); pods != "" && d.Request.App.On == "" {
		obstacles = append(obstacles, pods+" are meant to run on different hosts: `sudo relevo workloads protect --all` leaves them there, and --on gathers them anyway")
	}
	if uncopied := movingConsumers.Templates().HostPathWarning(); uncopied != "" {
		obstacles = append(obstacles, uncopied)
	}
	pinned := d.inventory.whyPinned(d.consumers, moving, record.Namespace(), func(v claims.Volume) bool {
		return record.Excludes(v.Spec.ClaimRef.Name)
	})
	if pinned != "" {
		obstacles = append(obstacles, pinned)
	}
	return obstacles
}

// planFinalCopyTarget chooses two copy targets for a namespace whose data will move along record.GatherRoute and end on
// d.FinalPrimary. record.FinalCopyTarget receives the copies after the last move; named is the operator's choice for
// it, or "". record.CopyTarget receives them now: it is the first host of the route, so that little is left to transfer
// in the first move.
func (d *draft) planFinalCopyTarget(hosts []plan.HostInfo, need plan.Need, named string) {
	record := d.Record
	// Keep the present target only if the operator chose it, and it will not hold the live data itself.
	if !record.CopyTargetPinned || record.CopyTarget.Host == d.FinalPrimary.Host {
		record.CopyTarget = plan.Place{}
	}
	// PlanCopyTarget leaves its choice in record.CopyTarget. Save that as the final target before overwriting it.
	d.PlanCopyTarget(hosts, need, d.FinalPrimary, named)
	record.FinalCopyTarget = record.CopyTarget
	for _, host := range hosts {
		if host.Host == record.GatherRoute[0] {
			record.CopyTarget = host.Place
		}
	}
}

// continueGather starts the next stage of bringing a namespace's claims to one host, by updating current.Record.
// GatherRoute lists the hosts still to visit. If the data is not yet on the first of them, a move there begins. If it
// is, that host's claims are protected, and the host leaves the route. A refusal clears the route, and is stored in
// record.Failed.
func (w *Workload) continueGather(ctx context.Context, current *storage.Task) error {
	record := current.Record
	nextHost := record.GatherRoute[0]
	arrived := nextHost == record.Primary.Host
	request := automaticProtect(record.Name)
	if !arrived {
		request.Verb = api.VerbAppMove
		request.App.On = nextHost
	}
	d := current.NewDraft(request)
	planned := d.Record // A copy, which replaces the record unless the plan is refused.
	atLastHost := arrived && len(record.GatherRoute) == 1
	if atLastHost {
		// No move follows, so the copies now go to the host that was chosen to keep them.
		planned.CopyTarget = record.FinalCopyTarget
		planned.FinalCopyTarget = plan.Place{}
	}
	if err := w.Plan(ctx, d); err != nil {
		return err
	}
	if d.Refused() {
		record.GatherRoute = nil
		record.Failed = &api.AppFailure{Verb: api.VerbVolumeProtect, Why: d.Plan.Obstacles[0]}
		return nil
	}
	d.BeginWork()
	if arrived {
		planned.GatherRoute = planned.GatherRoute[1:]
	}
	*record = *planned
	return nil
}

// automaticProtect returns the request with which the master itself brings a record in line with its claims.
func automaticProtect(name string) storage.Request {
	return storage.Request{
		Verb: api.VerbVolumeProtect, To: name, App: &api.AppSpec{},
		Admin:     true,
		Automatic: true,
	}
}
