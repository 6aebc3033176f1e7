package volumes

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/volumes/claims"
)

// maxClaims keeps the record of a namespace small enough for its witnesses.
const maxClaims = 64

// planProtect makes the record equal to the claims that exist. Claims on the host of the data join it. For those on other
// hosts, see gather.go.
func (d *draft) planProtect(ctx context.Context) error {
	record := d.Record
	if d.IsNew() {
		if err := d.planRecord(ctx); err != nil {
			return err
		}
	}
	d.planExclusions()
	for i, c := range record.Claims {
		record.Claims[i].Leaving = c.Leaving || !d.inv.isBound(original(c)) || record.Excludes(c.Name)
	}
	// Once no claim is left, new ones may be on another host. So the old ones go first, by themselves.
	if record.Vacant() && record.Unsettled() {
		record.Release.Number++
		return nil
	}
	groups, err := d.findGroups(ctx)
	if err != nil || d.Refused() {
		return err
	}
	if record.Vacant() && len(groups) == 0 {
		d.Refuse("%s has no claim that is bound to a local volume and not excluded; a new one is protected by itself", api.AppSubject(d.Record.Name))
		return nil
	}
	if record.Vacant() {
		d.chooseHost(d.firstGroup(groups))
	}
	var size int64
	if i := slices.IndexFunc(groups, func(g group) bool { return g.host.Node == record.On.Node }); i >= 0 {
		size = groups[i].size
		d.join(groups[i])
		groups = slices.Delete(groups, i, i+1)
	}
	if record.Unsettled() {
		record.Release.Number++
	}
	d.describeUsers()
	if !d.Request.Automatic {
		record.Gather = nil
		return d.planHosts(ctx, groups, size)
	}
	if len(groups) > 0 && !record.Unsettled() && len(record.Gather) == 0 {
		d.refuseSpread(groups)
		return nil
	}
	return d.planHosts(ctx, nil, size)
}

// planRecord begins the record of a namespace, with what the disks know of an earlier protection.
func (d *draft) planRecord(ctx context.Context) error {
	record := d.Record
	all, err := d.workload.env.Records.List(ctx, d.workload.RecordQuery())
	if err != nil {
		return err
	}
	if len(all) >= storage.MaxRecords {
		d.Refuse("a cluster can have %d protected namespaces: unprotect one", storage.MaxRecords)
	}
	if earlier := d.Succeed(ctx); earlier != nil {
		record.Former = formerClaims(earlier)
	}
	record.Places = slices.DeleteFunc(record.Places, func(p plan.Place) bool { return d.Hosts.WasRemoved(p.Host) })
	return nil
}

func (d *draft) planExclusions() {
	record, bound := d.Record, d.inv.boundIn(d.Record.Namespace())
	for _, pattern := range d.Request.App.Include {
		record.Excluded = slices.DeleteFunc(record.Excluded, func(excluded string) bool { return excluded == pattern || plan.Matches(pattern, excluded) })
		if i := slices.IndexFunc(record.Excluded, func(excluded string) bool { return plan.Matches(excluded, pattern) }); i >= 0 {
			d.Refuse("%.70q is excluded by the pattern %s: include that, and exclude the other claims by name", pattern, record.Excluded[i])
		}
	}
	for _, pattern := range d.Request.App.Exclude {
		switch {
		case len(pattern) > validation.DNS1123SubdomainMaxLength || !slices.ContainsFunc(bound, func(v claims.Volume) bool { return plan.Matches(pattern, v.Spec.ClaimRef.Name) }):
			d.Refuse("no local claim matches %.70q: %s lists them", pattern, api.AppCommand("", d.Record.Name))
		case len(record.Excluded) >= maxClaims:
			d.Refuse("a namespace can have %d exclusions: use a pattern, such as 'data-redis-*'", maxClaims)
		case !slices.Contains(record.Excluded, pattern):
			record.Excluded = append(record.Excluded, pattern)
		}
	}
	d.Plan.Excluded = record.Excluded
}

// refuseClaim refuses the order because of one claim.
func (d *draft) refuseClaim(claim, format string, args ...any) {
	d.Refuse("%s; or leave the claim out with %s", fmt.Sprintf(format, args...), api.AppCommand("protect", d.Record.Name, "--exclude", claim))
}

// group has the claims on one host that the record lacks.
type group struct {
	host   plan.HostInfo
	claims []plan.Claim
	size   int64
}

func (g group) names() []string { return (&plan.Record{Claims: g.claims}).ClaimNames() }

// findGroups returns the claims that are to join, by host, the smallest first. It refuses those that cannot.
func (d *draft) findGroups(ctx context.Context) (groups []group, err error) {
	record, joining := d.Record, d.inv.joining(d.Record)
	if len(joining) == 0 {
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
	for _, v := range joining {
		node := d.checkVolume(v, nodes)
		byNode[node] = append(byNode[node], v)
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
		groups = append(groups, d.locateGroup(ctx, hosts[i], byNode[node]))
	}
	slices.SortStableFunc(groups, func(a, b group) int { return cmp.Compare(a.size, b.size) })
	return groups, nil
}

// checkVolume returns the Node of a volume, and refuses one that cannot be replaced.
func (d *draft) checkVolume(v claims.Volume, nodes []kube.Node) string {
	claim, on := v.Spec.ClaimRef.Name, v.Nodes(nodes, d.consumers)
	switch {
	case v.Manager() != "":
		d.refuseClaim(claim, "%s manages the PersistentVolume %s itself, and would see its replacement as drift: let a StorageClass provide the claim %s", v.Manager(), v.Metadata.Name, claim)
	case v.Metadata.DeletionTimestamp != "":
		d.Refuse("the PersistentVolume of the claim %s is being deleted", claim)
	case v.IsProtected():
		d.Refuse("the claim %s was protected before, and its directory has not been found: switch on all hosts that had it; or delete the claim", claim)
	case len(on) == 0:
		d.refuseClaim(claim, "neither its volume nor a pod tells which Node has the claim %s: start its pod", claim)
	case len(on) > 1:
		d.refuseClaim(claim, "pods on %s use the claim %s, and each has a directory of its own: run them on one host", api.SomeOf(on), claim)
	case d.Request.Automatic && len(d.Record.Gather) == 0 && !v.Provisioned():
		d.refuseClaim(claim, "the volume of the new claim %s was made by hand, so its directory is moved only by %s", claim, api.AppCommand("protect", d.Record.Name))
	default:
		here, _ := storage.NodeNamed(nodes, on[0])
		for _, other := range d.inv.volumes {
			if other.Metadata.Name != v.Metadata.Name && steps.Overlap(v.Path(), other.Path()) && len(other.Nodes([]kube.Node{here}, nil)) > 0 {
				d.refuseClaim(claim, "the claim %s shares %s with the PersistentVolume %s: give each a directory of its own", claim, v.Path(), other.Metadata.Name)
			}
		}
		return on[0]
	}
	return ""
}

// locateGroup asks a host for the directories of some volumes.
func (d *draft) locateGroup(ctx context.Context, host plan.HostInfo, volumes []claims.Volume) group {
	g, args := group{host: host}, steps.Args{Name: d.Record.Name, Disk: d.Record.Disk(host.Host)}
	for _, v := range volumes {
		args.Claims = append(args.Claims, steps.Claim{Name: v.Spec.ClaimRef.Name, Path: v.Path(), Joining: true})
	}
	found, err := d.workload.locate(ctx, host.Host, args)
	if err != nil {
		d.Refuse("%v", err)
		return g
	}
	// Of two disks, the one with the films is what people want to leave out.
	smallest := slices.Index(found, slices.MinFunc(found, func(a, b steps.Location) int { return cmp.Compare(a.Size, b.Size) }))
	g.host.Disk = found[smallest].Disk
	for i, at := range found {
		c := plan.Claim{Claim: args.Claims[i]}
		switch {
		case at.Unfit != "":
			d.refuseClaim(c.Name, "the claim %s cannot be protected: on %s, %s", c.Name, host.Host, at.Unfit)
		case at.Disk != g.host.Disk && found[smallest].Unfit == "":
			d.refuseClaim(c.Name, "the claims %s and %s are on different disks of %s: put them on one", args.Claims[smallest].Name, c.Name, host.Host)
		case !volumes[i].Provisioned():
			d.Note("the PersistentVolume " + volumes[i].Metadata.Name + " was made by hand: applying its manifest fails while it is protected, and on " + host.Host + " only root can follow the link at " + at.Path)
		}
		c.Path = at.Path
		c.Volume, _ = json.Marshal(volumes[i].Template()) // It came from JSON.
		d.Plan.Makes = append(d.Plan.Makes, "persistentvolume/"+volumes[i].Metadata.Name+" anew, for the claim "+c.Name)
		g.claims = append(g.claims, c)
		g.size += at.Size
	}
	return g
}

// chooseHost gives a namespace without claims the host of some.
func (d *draft) chooseHost(g group) {
	record := d.Record
	record.On = g.host.Place
	record.Release.Info.Architectures = []string{g.host.Architecture}
	record.Retired(record.On.Host)
	if record.Second.Host == record.On.Host {
		record.Second, record.Chosen, record.Copy = plan.Place{}, false, nil
	}
}

// join adds the claims that are on the host of the data.
func (d *draft) join(g group) {
	record := d.Record
	record.On.Disk = g.host.Disk
	record.Remember(record.On)
	record.Claims = append(record.Claims, g.claims...)
	d.Note("each directory is renamed and leaves a link; its claim shows Lost for some seconds, and the pods keep running")
}

// describeUsers notes what the pods need, and warns of what does not follow the data.
func (d *draft) describeUsers() {
	record := d.Record
	users := d.consumers.Of(record.ClaimNames()...)
	if d.IsNew() {
		d.refuseBare(users)
	}
	d.Note(users.Templates().Uncopied(), users.Templates().Devices())
	record.Release.Info.Memory = requestedMemory(users)
	protected := slices.DeleteFunc(d.inv.claimNames(record.Namespace()), record.Excludes)
	for _, claim := range d.inv.claimNames(record.Namespace()) {
		if !record.Excludes(claim) {
			continue
		}
		d.Plan.Stays = append(d.Plan.Stays, "the claim "+claim+" as it is, without a copy")
		if pod := d.consumers.Sharing(claim, protected); pod != "" {
			d.Note(pod + " also mounts the excluded claim " + claim + ": its other data is copied, but it cannot start on another host")
		}
	}
}

func requestedMemory(users claims.Consumers) (bytes int64) {
	for _, p := range users.Pods() {
		bytes += storage.RequestedMemory(p)
	}
	return bytes
}

// refuseBare refuses to end pods that would not come back.
func (d *draft) refuseBare(users claims.Consumers) {
	if pod := users.Bare(); pod != "" {
		d.Refuse("nothing would create %s again on another host: run it as a Deployment, or delete it", pod)
	}
}

// planHosts plans the way to the claims on other hosts, and chooses the second host. A namespace that could not come
// back on any is refused. size is that of the claims which join now.
func (d *draft) planHosts(ctx context.Context, others []group, size int64) error {
	record, copyOn := d.Record, d.ParseHost(d.Request.App.CopyOn)
	d.Target = record.Second
	if copyOn == "" && d.Request.App.On == "" && record.Second.Host != "" && len(others) == 0 {
		return nil
	}
	last := d.ParseHost(d.Request.App.On)
	whole := *record
	whole.Claims = slices.Clone(whole.Claims)
	for _, g := range others {
		record.Remember(g.host.Place)
		whole.Claims = append(whole.Claims, g.claims...)
	}
	whole.Places = record.Places
	hosts, err := d.Survey(ctx, &whole, steps.Args{})
	if err != nil {
		return err
	}
	need := record.Need()
	need.Size += size
	if total := d.planGather(hosts, others, last, need); d.Last.Host == "" {
		d.PlanSecond(hosts, need, record.On, copyOn)
	} else {
		d.planSecondOfGather(hosts, total, copyOn)
	}
	d.Target = record.Second
	return nil
}
