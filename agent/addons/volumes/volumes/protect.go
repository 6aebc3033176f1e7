package volumes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// maxClaims keeps the record of a namespace small enough for the hosts to save.
const maxClaims = 64

// planProtect updates the draft's record to match the namespace's PersistentVolumeClaims. Deleted and excluded claims
// are marked as leaving the protection. New claims on the primary, the host with the protected data, join it. For new
// claims on other hosts it plans moves that bring all claims together, but only at an operator's request. Any change
// of the claims increments Release.Number, which makes older versions of the record recognisable as outdated.
func (d *draft) planProtect(ctx context.Context) error {
	record := d.Record
	if d.IsNew() {
		d.planNewRecord(ctx)
	}
	d.planExclusions()
	d.divide()
	if !d.Request.Automatic {
		d.withdrawAcceptance()
	}
	if whole, inherited := d.inheritance(); len(inherited) > 0 {
		return d.planSplit(ctx, whole, inherited)
	}
	if d.Refused() {
		return nil
	}
	for i, claim := range record.Claims {
		// On a host that is off the claim stays, so that it comes back from the namespace's copy.
		postponed := d.division.handsOver(record, claim) && !storage.Usable(d.Hosts, record.Primary.Host)
		if postponed && !claim.Leaving {
			d.Refuse("%s, which has the claim %s, is not available", record.Primary.Host, claim.Name)
			return nil
		}
		record.Claims[i].Leaving = claim.Leaving || d.division.leaves(record, claim)
	}
	// If the record has claims and all of them are leaving, this request only removes them. New claims wait for the
	// next request, which finds the record empty and so is free to choose another primary.
	if record.HasNoClaimsLeft() && record.ClaimsChanging() {
		record.Release.Number++
		return nil
	}
	groups, err := d.planGroups(ctx) // The new claims, by host.
	if err != nil {
		return err
	}
	if d.Refused() { // The draft has the reasons.
		return nil
	}
	if record.HasNoClaimsLeft() && len(groups) == 0 {
		d.Refuse("%s has no claim that is bound to a local volume and not excluded; a new one is protected by itself",
			api.AppSubject(d.Record.Name))
		return nil
	}
	if record.HasNoClaimsLeft() { // No protected data ties the namespace to a host yet.
		d.setPrimary(d.firstGroup(groups))
	}
	if d.Request.Automatic {
		if groups, err = d.admitUnasked(ctx, groups); err != nil || d.Refused() {
			return err
		}
	}
	allGroups := slices.Clone(groups)
	var joiningBytes int64
	if i := slices.IndexFunc(groups, func(g claimGroup) bool { return g.host.Node == record.Primary.Node }); i >= 0 {
		joiningBytes = groups[i].size
		d.join(groups[i])
		groups = slices.Delete(groups, i, i+1)
	}
	if record.ClaimsChanging() {
		record.Release.Number++
	}
	d.planConsumers()
	if err := d.planFirstInterval(ctx); err != nil {
		return err
	}
	if err := d.planRemainingGroups(ctx, groups, joiningBytes); err != nil || d.Request.Automatic || d.Refused() {
		return err
	}
	gaps, err := d.findBackupGaps(ctx, allGroups, d.finalPlace())
	d.planBackupGaps(gaps)
	return err
}

// planRemainingGroups completes the plan of a protect, after the new claims on the primary, of joiningBytes in total,
// were added to the record. groups has the new claims on other hosts. All claims must end up on one host, so the
// protected data moves to each of those hosts in turn, and picks up the claims there. GatherRoute lists those hosts.
// Automatic means that the master has made the request, and not an operator.
func (d *draft) planRemainingGroups(ctx context.Context, groups []claimGroup, joiningBytes int64) error {
	record := d.Record
	if !d.Request.Automatic {
		record.GatherRoute = nil // planHosts plans a new route through the hosts of the remaining groups.
		return d.planHosts(ctx, groups, joiningBytes)
	}
	// A move restarts pods, so an automatic request plans none, and leaves the claims on other hosts unprotected. A
	// refusal tells the operator of them. But it would also block the claims that join or leave on the primary, and the
	// moves that an operator has already ordered, so it waits until those are done.
	claimsElsewhere := len(groups) > 0
	hasLocalChanges := record.ClaimsChanging()
	movesPlanned := len(record.GatherRoute) > 0
	if claimsElsewhere && !hasLocalChanges && !movesPlanned {
		d.refuseSpread(groups)
		return nil
	}
	return d.planHosts(ctx, nil, joiningBytes) // Without groups it plans no move.
}

// planNewRecord initialises the record of a newly protected namespace, and refuses the request if the cluster has too
// many. If the namespace was protected before, the hosts may still store that record. SupersedeOldRecord then copies
// its Places, the hosts that may still have directories; those removed from the cluster are dropped. Its former claims
// are kept too, since they tell a restore of an old backup where the claims' directories went.
func (d *draft) planNewRecord(ctx context.Context) {
	record := d.Record
	d.RequireRoom(len(d.records) + 1)
	if earlier := d.SupersedeOldRecord(ctx); earlier != nil {
		record.FormerClaims = formerClaims(earlier)
		record.SplitAt = earlier.SplitAt
		d.warnOfEarlierSettings(earlier)
	}
	record.Places = slices.DeleteFunc(record.Places, func(p plan.Place) bool { return d.Hosts.WasRemoved(p.Host) })
}

// withdrawAcceptance lets the volumes of services that were unprotected on purpose be protected again.
func (d *draft) withdrawAcceptance() {
	for _, volume := range d.scope() {
		if key := acceptedKey(volume); d.inventory.accepted[key] != "" {
			d.riskKeys = append(d.riskKeys, key)
			delete(d.inventory.accepted, key)
		}
	}
}

// planExclusions applies --include and --exclude to the record's patterns of excluded claims.
func (d *draft) planExclusions() {
	record := d.Record
	bound := d.scope()
	for _, pattern := range d.Request.App.Include {
		record.Excluded = slices.DeleteFunc(record.Excluded, func(excluded string) bool {
			return excluded == pattern || plan.Matches(pattern, excluded)
		})
		if other := d.division.find(func(r *plan.Record) bool { return r != record && r.Excludes(pattern) }); other != nil {
			d.Warn(api.AppSubject(other.Name) + " also excludes " + pattern + ": it is protected once both include it")
		}
		// A wider pattern that remains would still exclude the claim, and the list cannot express exceptions.
		i := slices.IndexFunc(record.Excluded, func(excluded string) bool { return plan.Matches(excluded, pattern) })
		if i >= 0 {
			d.Refuse("%.70q is excluded by the pattern %s: include that, and exclude the other claims by name",
				pattern, record.Excluded[i])
		}
	}
	for _, pattern := range d.Request.App.Exclude {
		switch {
		case len(pattern) > validation.DNS1123SubdomainMaxLength ||
			!slices.ContainsFunc(bound, func(v claims.Volume) bool { return plan.Matches(pattern, v.Spec.ClaimRef.Name) }):
			d.Refuse("no local claim matches %.70q: %s lists them", pattern, api.AppCommand("", d.Record.Name))
		case len(record.Excluded) >= maxClaims:
			d.Refuse("a namespace can have %d exclusions: use a pattern, such as 'data-redis-*'", maxClaims)
		case record.IsService(): // The pattern itself could match the claims of its neighbours.
			for _, volume := range bound {
				if claim := volume.Spec.ClaimRef.Name; plan.Matches(pattern, claim) && !record.Excludes(claim) {
					record.Excluded = append(record.Excluded, claim)
				}
			}
		case !slices.Contains(record.Excluded, pattern):
			record.Excluded = append(record.Excluded, pattern)
		}
	}
	d.Plan.Excluded = record.Excluded
}

// refuseClaim refuses the order because of one claim. It advises to exclude that only if another would remain.
func (d *draft) refuseClaim(claim, format string, args ...any) {
	remains := func(v claims.Volume) bool { return v.Spec.ClaimRef.Name != claim }
	staying := slices.ContainsFunc(d.Record.Claims, func(c plan.Claim) bool { return !c.Leaving })
	command := api.AppCommand("protect", d.Record.Name, "--exclude", claim)
	switch {
	case staying || slices.ContainsFunc(d.division.joining(d.Record), remains):
		if !d.Refused() {
			d.Plan.ClaimToExclude = claim
		}
	case d.Record.IsService() || len(d.division.serviceTitles()) == 0:
		command = api.AppCommand("unprotect", d.Record.Name)
	default:
		command = api.AppCommand("unprotect", d.Record.Name, "--keep-services")
	}
	d.Refuse("%s; or leave the claim out with %s", fmt.Sprintf(format, args...), command)
}

// claimGroup has the claims on one host that the record lacks.
type claimGroup struct {
	host   plan.HostInfo
	claims []plan.Claim
	size   int64
}

// names returns the names of the group's claims.
func (g claimGroup) names() []string { return (&plan.Record{Claims: g.claims}).ClaimNames() }

// planGroups returns the claims that are not yet protected, grouped by host and sorted by ascending size. If a claim
// cannot be protected, it adds a refusal to the draft rather than returning an error.
func (d *draft) planGroups(ctx context.Context) (groups []claimGroup, err error) {
	record := d.Record
	joining := d.division.joining(d.Record)
	// A service waits for its claims, and a new claim that is refused must not hold it up.
	handsOver := d.Request.Automatic && d.handsOver()
	if len(joining) == 0 || handsOver {
		return nil, nil
	}
	if len(joining)+len(record.Claims) > maxClaims {
		d.Refuse("a protected namespace can have %d local claims: exclude some, or move their workloads to another namespace", maxClaims)
		return nil, nil
	}
	nodes, err := d.Kube.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	byNode := map[string][]claims.Volume{}
	for _, volume := range joining {
		node := d.checkVolume(volume, nodes)
		byNode[node] = append(byNode[node], volume)
	}
	if d.Refused() {
		return nil, nil
	}
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil {
		return nil, err
	}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		i := slices.IndexFunc(hosts, func(h plan.HostInfo) bool { return h.Node == node })
		if i < 0 {
			d.refuseClaim(byNode[node][0].Spec.ClaimRef.Name, "some of its volumes are on the Node %s, where no relevo of this release answers: `relevo members` shows whether it has joined, is up and is upgraded", node)
			continue
		}
		groups = append(groups, d.planGroup(ctx, hosts[i], byNode[node]))
	}
	slices.SortStableFunc(groups, func(a, b claimGroup) int { return cmp.Compare(a.size, b.size) })
	return groups, nil
}

// checkVolume returns the name of the Node with a volume's data. If the volume cannot be protected, it adds a refusal
// to the draft, and the result may be "".
func (d *draft) checkVolume(volume claims.Volume, nodes []kube.Node) string {
	claim := volume.Spec.ClaimRef.Name
	candidates := volume.Nodes(nodes, d.consumers)
	operatorAsked := !d.Request.Automatic || len(d.Record.GatherRoute) > 0 || slices.Contains(d.Record.Inherits, claim) // Only an operator plans a route or a split.
	switch {
	case volume.Manager() != "":
		d.refuseClaim(claim, "%s manages the PersistentVolume %s itself, and would see its replacement as drift: let a StorageClass provide the claim %s",
			volume.Manager(), volume.Metadata.Name, claim)
	case volume.Metadata.DeletionTimestamp != "":
		d.Refuse("the PersistentVolume of the claim %s is being deleted", claim)
	case volume.IsProtected(): // It points into relevo's data directory, although the record lacks it.
		d.Refuse("the claim %s was protected before, and its directory has not been found: switch on all hosts that had it; or delete the claim", claim)
	case len(candidates) == 0:
		d.refuseClaim(claim, "neither its volume nor a pod tells which Node has the claim %s: start its pod", claim)
	case len(candidates) > 1:
		d.refuseClaim(claim, "pods on %s use the claim %s, and each has a directory of its own: run them on one host",
			api.SomeOf(candidates), claim)
	default:
		here, _ := storage.NodeNamed(nodes, candidates[0])
		if other := d.inventory.volumeInside(volume, here, d.records); other != "" {
			d.refuseClaim(claim, "the claim %s shares %s with the PersistentVolume %s: give each a directory of its own",
				claim, volume.Path(), other)
		} else if !operatorAsked && !volume.Provisioned() {
			d.refuseClaim(claim, "no provisioner has made the volume of the new claim %s, so its directory is moved only by %s",
				claim, api.AppCommand("protect", d.Record.Name))
		}
		return candidates[0]
	}
	return ""
}

// planGroup asks a host for the directories of some volumes, returns them as claims that are to join, and lists their
// new PersistentVolumes in the plan. It refuses directories that cannot be moved, or that lie on different disks.
func (d *draft) planGroup(ctx context.Context, host plan.HostInfo, volumes []claims.Volume) claimGroup {
	group := claimGroup{host: host}
	args := steps.Args{Name: d.Record.Name, Disk: d.Record.Disk(host.Host)}
	for _, volume := range volumes {
		args.Claims = append(args.Claims, steps.Claim{Name: volume.Spec.ClaimRef.Name, Path: volume.Path(), Joining: true})
	}
	found, err := d.workload.locate(ctx, host.Host, args)
	if err != nil {
		d.Refuse("%v", err)
		return group
	}
	// The smallest claim decides the disk, so that a refusal advises excluding the large ones, such as media.
	smallest := slices.Index(found, slices.MinFunc(found, func(a, b steps.Location) int {
		return cmp.Compare(a.Size, b.Size)
	}))
	group.host.Disk = found[smallest].Disk
	for i, location := range found {
		claim := plan.Claim{Claim: args.Claims[i]}
		switch {
		case location.WhyUnprotectable != "":
			d.refuseClaim(claim.Name, "the claim %s cannot be protected: on %s, %s", claim.Name, host.Host, location.WhyUnprotectable)
		// If the smallest claim is refused itself, its disk is no measure for the others.
		case location.Disk != group.host.Disk && found[smallest].WhyUnprotectable == "":
			d.refuseClaim(claim.Name, "the claims %s and %s are on different disks of %s: put them on one",
				args.Claims[smallest].Name, claim.Name, host.Host)
		case !volumes[i].IsAdopted() && !volumes[i].Provisioned():
			d.Warn("the PersistentVolume " + volumes[i].Metadata.Name +
				" was made by hand: take it out of your manifests, since applying it fails while it is protected")
		}
		claim.Path = location.Path
		// The record keeps the original volume, so that an unprotect can bring it back.
		claim.Volume = encodeVolume(volumes[i])
		d.Plan.Makes = append(d.Plan.Makes, "persistentvolume/"+volumes[i].Metadata.Name+" anew, for the claim "+claim.Name)
		group.claims = append(group.claims, claim)
		group.size += location.Size
	}
	return group
}

// setPrimary makes the host of a group the primary of a namespace that has no protected claim yet. The primary holds
// the live data, so if that host was the target of the copies, the target and the last copy are cleared.
func (d *draft) setPrimary(group claimGroup) {
	record := d.Record
	record.Primary = group.host.Place
	record.Release.Info.Architectures = []string{group.host.Architecture}
	record.ClearStale(record.Primary.Host) // If it was a primary before, its data no longer counts as outdated.
	if record.CopyTarget.Host == record.Primary.Host {
		record.CopyTarget = plan.Place{}
		record.CopyTargetPinned = false
		record.Copy = nil
	}
}

// join adds a group of claims, which are on the primary, to the record.
func (d *draft) join(group claimGroup) {
	record := d.Record
	record.Primary.Disk = group.host.Disk
	record.AddPlace(record.Primary)
	record.Claims = append(record.Claims, group.claims...)
	d.Warn("each directory is renamed, and mounted at its old path for your backups; its claim shows Lost for some seconds, and the pods keep running")
}

// planConsumers stores in the record how much memory the pods of the protected claims request. It warns of host paths,
// devices and excluded claims, which do not move with the data. For a new record it refuses pods without a controller.
func (d *draft) planConsumers() {
	record := d.Record
	consumers := d.consumers.Mounting(record.ClaimNames()...)
	if d.IsNew() {
		d.refuseBarePods(consumers)
	}
	d.Warn(consumers.Templates().HostPathWarning(), consumers.Templates().DeviceWarning())
	if record.IsService() && d.consumers.SpansRelease(record.ClaimNames()) {
		d.Warn(api.SomeOf(consumers.Workloads()) + " of the Helm release " + consumers.Release() + " stay together as " +
			api.AppPath(record.Name) + ": they are copied at one instant, and move and are restored as one")
	}
	record.Release.Info.Memory = consumers.RequestedMemory()
	protected := slices.DeleteFunc(d.inventory.claimNames(record.Namespace()), record.Excludes)
	for _, claim := range d.inventory.claimNames(record.Namespace()) {
		if !record.Excludes(claim) {
			continue
		}
		d.Plan.Stays = append(d.Plan.Stays, "the claim "+claim+" as it is, without a copy")
		if pod := d.consumers.Sharing(claim, protected); pod != "" {
			d.Warn(pod + " also mounts the excluded claim " + claim + ": its other data is copied, but it cannot start on another host")
		}
	}
}

// refuseBarePods refuses the request if a pod has no controller, since it would not come back after a move.
func (d *draft) refuseBarePods(consumers claims.Consumers) {
	if pod := consumers.BarePod(); pod != "" {
		d.Refuse("nothing would create %s again on another host: run it as a Deployment, or delete it", pod)
	}
}

// planHosts chooses the host that receives the copies (--copy-on), and plans the moves that bring all claims to one
// host (--on). others has the unprotected claims that are not on the primary, grouped by host. joiningBytes is the size
// of the claims that this request adds on the primary. It refuses a namespace that no second host could run.
func (d *draft) planHosts(ctx context.Context, others []claimGroup, joiningBytes int64) error {
	record := d.Record
	copyOn := d.ApplyHostFlag(d.Request.App.CopyOn)
	d.Target = record.CopyTarget // The host to which this operation copies.
	hostsNamed := copyOn != "" || d.Request.App.On != ""
	if !hostsNamed && record.CopyTarget.Host != "" && len(others) == 0 {
		return nil // Nothing moves, and the present copy target stays.
	}
	finalHost := d.ApplyHostFlag(d.Request.App.On)
	// Survey reports each host's free space and memory, and whether it could run the pods of a record's claims. Pass it
	// a temporary record that also has the claims in others, since their pods must fit too.
	withAllClaims := *record
	withAllClaims.Claims = slices.Clone(withAllClaims.Claims)
	for _, group := range others {
		record.AddPlace(group.host.Place)
		withAllClaims.Claims = append(withAllClaims.Claims, group.claims...)
	}
	withAllClaims.Places = record.Places
	hosts, err := d.Survey(ctx, &withAllClaims, steps.Args{})
	if err != nil {
		return err
	}
	need := record.Need()
	need.Size += joiningBytes
	total := d.planGather(hosts, others, finalHost, need) // It sets d.FinalPrimary if it plans a move.
	if d.FinalPrimary.Host == "" {                        // Nothing moves.
		d.PlanCopyTarget(hosts, need, record.Primary, copyOn)
	} else {
		d.planFinalCopyTarget(hosts, total, copyOn)
	}
	d.Target = record.CopyTarget // The planning above may have changed it.
	return nil
}
