package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// `restore --copy earlier` takes the directories that the deleted claims have left, since those have every write, and
// no other claim has to go back. Only their host can read them, so data that is elsewhere by now moves there and back
// while its pods are stopped. Without that host the last copy from before the deletion is restored, like any other.

// recall is a restore that brings earlier data back, while it is planned.
type recall struct {
	*draft
	own     []plan.Claim // those that the record has now
	recalls []plan.Recall
	newHome string // the host of a new claim that has not joined the record
}

// planRestore plans any restore, since a copy or backup from before the deletion of a claim has its earlier data too.
func (d *draft) planRestore(ctx context.Context) error {
	r := &recall{draft: d, own: d.Record.Claims}
	d.inventory.updateFates(d.Record)
	if strings.EqualFold(d.Request.App.Copy, plan.EarlierCopy) {
		return r.planEarlier(ctx)
	}
	d.planRestart()
	if others := d.division.serviceTitles(); !d.Record.IsService() && len(others) > 0 {
		d.Warn("services with copies of their own keep their data, and are restored by name: " + api.SomeOf(others))
	}
	err := d.PlanRestore(ctx)
	for _, former := range d.Record.EarlierData() {
		if former.IsInCopy(d.RestoresFrom) && slices.Contains(d.Record.ClaimNames(), former.Name) {
			r.recalls = append(r.recalls, plan.Recall{Claim: former.Name})
		}
	}
	if until := d.Record.EarlierUntil(); !until.IsZero() {
		d.Plan.Copies = append(d.Plan.Copies, api.AppCopy{Name: plan.EarlierCopy, At: until, Aside: true})
		d.Warn("--copy " + plan.EarlierCopy + " brings back all that the deleted claims had: " + api.SomeOf(d.Record.EarlierClaims()))
	}
	d.Prepare = r.prepare
	return err
}

// planEarlier plans `restore --copy earlier`.
func (r *recall) planEarlier(ctx context.Context) error {
	earlier := r.Record.EarlierData()
	if len(earlier) == 0 {
		r.Refuse("no claim of %s runs without its earlier data: %s lists its copies",
			api.AppSubject(r.Record.Name), storage.RestoreCommand(r.Record.Name, "--dry-run"))
		return nil
	}
	if !r.RequirePrimary() {
		return nil
	}
	hosts, err := r.Survey(ctx, r.Record, steps.Args{Until: r.Record.EarlierUntil()})
	if err != nil {
		return err
	}
	var whyNot string
	for _, first := range earlier {
		host := plan.HostNamed(hosts, first.Place.Host)
		there := slices.DeleteFunc(slices.Clone(earlier), func(f plan.FormerClaim) bool { return f.Place.Host != first.Place.Host })
		size, why := r.measure(ctx, host, there)
		if why == "" {
			return r.planFromDirectories(ctx, host, there, size)
		}
		whyNot = cmp.Or(whyNot, "the earlier data on "+first.Place.Host+" is out of reach ("+why+")")
	}
	return r.planFromCopy(ctx, hosts, whyNot)
}

// measure returns the bytes that some former claims have left on their host, or why it cannot give them back.
func (r *recall) measure(ctx context.Context, host plan.HostInfo, earlier []plan.FormerClaim) (size int64, why string) {
	switch primary := r.Record.Primary.Host; {
	case host.Host == "":
		return 0, "it is no member any more"
	case host.Now.IsZero() || host.DiskProblem != "" || host.Node == "": // A host that takes no pods will do.
		return 0, cmp.Or(host.DiskProblem, host.Unavailable)
	case !r.Hosts.Alive(primary):
		return 0, primary + ", which has the present data, is off"
	}
	args := steps.Args{Name: r.Record.Name, Disk: host.Disk}
	for _, former := range earlier {
		args.Claims = append(args.Claims, steps.Claim{Name: former.Name, Path: cmp.Or(former.ReturnedPath, former.Path)})
	}
	found, err := r.workload.locate(ctx, host.Host, args)
	if err != nil {
		return 0, err.Error()
	}
	for i, location := range found {
		// A claim that was deleted while its host was off has stayed in the data, and has been set aside with that.
		if path := args.Claims[i].Path; location.Path != path || steps.Overlap(path, steps.Path(r.Record.Name)) {
			return 0, "it is not at " + path + " any more"
		}
		size += location.Size
	}
	return size, ""
}

// planFromDirectories plans to take the directories, of size bytes, that some former claims have left on a host.
func (r *recall) planFromDirectories(ctx context.Context, source plan.HostInfo, earlier []plan.FormerClaim, size int64) error {
	record := r.Record
	for _, former := range earlier {
		if err := r.add(ctx, former, former.ReturnedPath); err != nil {
			return err
		}
		r.ActsOn(former.Name + " " + former.At.UTC().String())
		r.Warn("the claim " + former.Name + " gets all that it had when it was deleted, " +
			api.Age(r.Hosts.Now().Sub(former.At)) + " ago; what was written since is set aside")
		r.Plan.Stays = append(r.Plan.Stays, former.ReturnedPath+" on "+source.Host+", in the Released PersistentVolume "+originalVolume(former.Claim).Metadata.Name)
	}
	if len(earlier) < len(record.EarlierData()) {
		r.Warn("other claims have their earlier data on another host: type the command again for those")
	}
	if len(record.Claims) > len(earlier) {
		r.Warn("its other claims keep their present data")
	}
	r.planRestart()
	home, err := r.chooseHome(ctx, size)
	if source.Host != record.Primary.Host {
		size += record.Need().Size * 2 // as a copy, and as the data
		r.Plan.Moves = append(r.Plan.Moves, "its data to "+source.Host+", which has the earlier data, and then to "+home.Host+"; its pods are stopped meanwhile")
	}
	if size > source.Room {
		r.Refuse("the disk of %s has room for %d MB, and %d are needed: free some", source.Host, max(0, source.Room)>>20, size>>20+1)
	}
	r.Target = source.Place
	r.FinalPrimary = home
	r.Prepare = func(ctx context.Context) error {
		work := record.Work
		work.Steps = []string{plan.Stop, plan.Start, plan.Await}
		if source.Host != record.Primary.Host {
			work.Verb = api.VerbAppMove
			work.Steps = []string{plan.CopyData, plan.Stop, plan.CopyData, plan.Activate, plan.Switch, plan.Start, plan.Await}
		}
		if home.Host != source.Host {
			work.ContinueTo(home)
		}
		return r.prepare(ctx)
	}
	return err
}

// chooseHome returns where the data is to run: on the primary, unless only the host of a new claim takes all its pods.
func (r *recall) chooseHome(ctx context.Context, size int64) (plan.Place, error) {
	record := r.Record
	if r.newHome == "" || r.newHome == record.Primary.Host {
		return record.Primary, nil
	}
	hosts, err := r.Survey(ctx, record, steps.Args{})
	if err != nil {
		return plan.Place{}, err
	}
	old := (&plan.Record{Claims: r.own}).ClaimNames()
	added := record.ClaimNames()[len(old):]
	why := r.podObstacles(added, r.consumers.Mounting(added...), r.consumers.Mounting(old...))
	if pinned := plan.HostNamed(hosts, record.Primary.Host).Pinned; pinned == "" && len(why) == 0 {
		r.Plan.Moves = append(r.Plan.Moves, "the pods of "+api.SomeOf(added)+" from "+r.newHome+" to "+record.Primary.Host)
		return record.Primary, nil
	}
	need := record.Need()
	need.Size += size
	const excludeNoHost = ""
	home, why := plan.ChooseHost(hosts, need, r.newHome, excludeNoHost)
	if why = append(why, r.podObstacles(old, r.consumers.Mounting(old...), r.consumers.Mounting(added...))...); len(why) > 0 {
		r.Refuse("%s on %s and %s on %s have to come to one host, and cannot: %s",
			api.SomeOf(old), record.Primary.Host, api.SomeOf(added), r.newHome, strings.Join(why, "; "))
	}
	r.Plan.Moves = append(r.Plan.Moves, api.SomeOf(old)+" from "+record.Primary.Host+" to "+r.newHome)
	return home, nil
}

// planFromCopy plans to restore the last copy that has the earlier data. whyNot tells why nothing better can be had.
func (r *recall) planFromCopy(ctx context.Context, hosts []plan.HostInfo, whyNot string) error {
	earlier := r.Record.EarlierData()
	var chosen plan.RestorePoint
	for _, point := range r.Record.RestorePoints(hosts) {
		if point.Aside == "" && earlier[0].IsInCopy(point.At) && point.At.After(chosen.At) {
			chosen = point
		}
	}
	if chosen.Location == nil {
		r.Refuse("%s, and no reachable host has a copy from before the deletion: bring %s back, or restore a backup with --from", whyNot, earlier[0].Place.Host)
		return nil
	}
	r.Warn(whyNot + ", so all its claims go back to " + chosen.Name() + ", the last copy from before the deletion")
	for _, former := range earlier {
		if !former.IsInCopy(chosen.At) {
			continue
		}
		if err := r.add(ctx, former, ""); err != nil {
			return err
		}
	}
	spec := *r.Request.App
	spec.Copy = chosen.Name()
	r.Request.App = &spec
	r.planRestart()
	r.Prepare = r.prepare
	return r.PlanRestore(ctx)
}

// add plans to give a claim the data of a former one. A claim that the record lacks is put into it for the checks of
// its pods, and prepare takes it out again.
func (r *recall) add(ctx context.Context, former plan.FormerClaim, from string) error {
	record := r.Record
	r.recalls = append(r.recalls, plan.Recall{Claim: former.Name, From: from})
	volume, _ := r.inventory.boundTo(record.Namespace(), former.Name)
	if holder := r.division.holder(volume); holder != nil {
		if holder != record {
			r.Refuse("the new claim %s belongs to %s: type %s first", former.Name, api.AppSubject(holder.Name), api.AppCommand("unprotect", holder.Name))
		}
		return nil
	}
	if slices.Contains(record.ClaimNames(), former.Name) { // It was replaced once more, and the record is about to follow.
		r.RefuseAsBusy(record.Name)
		return nil
	}
	nodes, err := r.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	node := r.checkVolume(volume, nodes)
	r.newHome = r.workload.hostOfNode(nodes, node)
	claim := plan.Claim{Claim: steps.Claim{Name: former.Name, Path: volume.Path(), Joining: true}, Volume: encodeVolume(volume), Enclosed: true}
	r.recalls[len(r.recalls)-1].Joins = &claim
	record.Claims = append(slices.Clip(record.Claims), claim)
	r.Plan.Makes = append(r.Plan.Makes, "persistentvolume/"+volume.Metadata.Name+" anew, for the claim "+claim.Name)
	r.Plan.Stays = append(r.Plan.Stays, fmt.Sprintf("what the new claim %s has now, in %s on %s", claim.Name, claim.Path, r.newHome))
	return nil
}

// prepare adds the steps of the recalls to the work, at the point where the data is in place and no pod uses it.
func (r *recall) prepare(context.Context) error {
	record := r.Record
	record.Claims = r.own
	if len(r.recalls) == 0 {
		return nil
	}
	added := []string{plan.RecallData}
	if slices.ContainsFunc(r.recalls, func(c plan.Recall) bool { return c.Joins != nil }) {
		added = append(added, plan.Rebind)
	}
	work := record.Work
	work.Recalls = r.recalls
	at := max(slices.Index(work.Steps, plan.Stop), slices.Index(work.Steps, plan.Switch)) + 1
	work.Steps = slices.Insert(work.Steps, at, added...)
	return nil
}

// recall has the primary put the earlier directories in the place of the present ones.
func (t *task) recall(ctx context.Context) error {
	args := steps.Args{Ticket: t.Record.Work.Ticket}
	for _, recall := range t.Record.Work.Recalls {
		if recall.From != "" {
			args.Claims = append(args.Claims, steps.Claim{Name: recall.Claim, Path: recall.From})
		}
	}
	if len(args.Claims) == 0 {
		return nil
	}
	return t.RunOnHost(ctx, t.Record.Primary, steps.Recall, args, nil)
}

// rebind points the claims that have joined by a recall at the data, and ends their pods, which have the former
// directory. Unlike bind it labels no Node, since the data may move on.
func (t *task) rebind(ctx context.Context) error {
	if err := t.protectVolumes(ctx, func(c plan.Claim) bool { return c.Joining }); err != nil {
		return err
	}
	if err := t.checkClaimsBound(ctx); err != nil {
		return err
	}
	return t.stopConsumers(ctx, gracefully)
}

// noteRecalled updates a record whose claims have their earlier data again.
func noteRecalled(record *plan.Record) {
	for _, recall := range record.Work.Recalls {
		record.SettleEarlier(recall.Claim)
		if recall.From != "" {
			record.Copy = nil // A failover to it would lose the earlier data again. The next one is made at once.
		}
		if recall.Joins != nil {
			record.Claims = append(record.Claims, *recall.Joins)
			record.Release.Number++
		}
	}
}
