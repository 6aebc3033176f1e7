package volumes

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/volumes/claims"
)

// maxClaims keeps the record of a namespace small enough for its witnesses.
const maxClaims = 64

// checkRestart refuses to end pods that would not come back.
func (d *draft) checkRestart(users claims.Consumers) {
	if pod := users.Bare(); pod != "" {
		d.Refuse("nothing would create %s again on another host: run it as a Deployment, or delete it", pod)
	}
	for _, v := range d.inv.unrecorded(&d.Record.Record) {
		if claim := v.Spec.ClaimRef.Name; len(users.Of(claim)) > 0 {
			d.Refuse("its pods also use the claim %s, which is not protected: type %s first", claim, api.AppCommand("protect", d.Name))
		} else {
			d.Warnings = append(d.Warnings, "the claim "+claim+" is not protected, and stays where and as it is")
		}
	}
}

func (d *draft) planProtect(ctx context.Context) error {
	record := d.Record
	for i, c := range record.Claims {
		if !d.inv.isBound(original(c)) {
			record.Claims[i].Leaving = true
		}
	}
	if record.IsNew() {
		all, err := d.Records(ctx, d.workload)
		if err != nil {
			return err
		}
		if len(all) >= storage.MaxRecords {
			d.Refuse("a cluster can have %d protected namespaces: unprotect one", storage.MaxRecords)
		}
		d.Succeed(ctx)
		record.Places = slices.DeleteFunc(record.Places, func(p plan.Place) bool { return d.Hosts.WasRemoved(p.Host) })
	}
	// Once no claim is left, new ones may be on another host. So the old ones go first, by themselves.
	if record.Vacant() && record.Unsettled() {
		record.Release.Number++
		return nil
	}
	size, err := d.planJoining(ctx)
	if err != nil || len(d.Obstacles) > 0 {
		return err
	}
	if record.Vacant() {
		d.Refuse("%s has no claim that is bound to a local volume; a new one is protected by itself", api.AppSubject(d.Name))
		return nil
	}
	if record.Unsettled() {
		record.Release.Number++
	}
	users := d.consumers.Of(record.ClaimNames()...)
	if record.IsNew() {
		d.checkRestart(users)
	}
	if uncopied := users.Templates().Uncopied(); uncopied != "" {
		d.Warnings = append(d.Warnings, uncopied)
	}
	record.Release.Info.Memory = 0
	for _, p := range users.Pods() {
		record.Release.Info.Memory += storage.RequestedMemory(p)
	}
	return d.planCopies(ctx, size)
}

// planJoining adds the claims that the record lacks, and returns their size.
func (d *draft) planJoining(ctx context.Context) (size int64, err error) {
	record, joining := d.Record, d.inv.unrecorded(&d.Record.Record)
	if len(joining) == 0 {
		return 0, nil
	}
	if len(joining)+len(record.Claims) > maxClaims {
		d.Refuse("a protected namespace can have %d local claims: move some workloads to another one", maxClaims)
		return 0, nil
	}
	nodes, err := d.API.NodeList(ctx)
	if err != nil {
		return 0, err
	}
	node := d.commonNode(joining, nodes)
	if len(d.Obstacles) > 0 {
		return 0, nil
	}
	if record.Vacant() {
		if err := d.chooseHost(ctx, node); err != nil || len(d.Obstacles) > 0 {
			return 0, err
		}
	}
	args := steps.Args{Name: record.Name, Disk: record.On.Disk}
	for _, v := range joining {
		args.Claims = append(args.Claims, steps.Claim{Name: v.Spec.ClaimRef.Name, Path: v.Path(), Joining: true})
	}
	found, err := d.workload.locate(ctx, record.On.Host, args)
	if err != nil {
		d.Refuse("%v", err)
		return 0, nil
	}
	record.On.Disk = found[0].Disk
	record.Remember(record.On)
	d.Warnings = append(d.Warnings, "each directory is renamed and leaves a link; its claim shows Lost for some seconds, and the pods keep running")
	for i, at := range found {
		c := plan.Claim{Claim: args.Claims[i]}
		c.Volume, _ = json.Marshal(joining[i].Template()) // It came from JSON.
		switch {
		case at.Unfit != "":
			d.Refuse("the claim %s cannot be protected: on %s, %s", c.Name, record.On.Host, at.Unfit)
		case at.Disk != record.On.Disk:
			d.Refuse("the claims %s and %s are on different disks of %s: give each disk a namespace of its own", args.Claims[0].Name, c.Name, record.On.Host)
		case !original(c).Provisioned():
			d.Warnings = append(d.Warnings, "the PersistentVolume "+original(c).Metadata.Name+" was made by hand: applying its manifest fails while it is protected, and on "+record.On.Host+" only root can follow the link at "+at.Path)
		}
		c.Path = at.Path
		record.Claims = append(record.Claims, c)
		d.Makes = append(d.Makes, "persistentvolume/"+original(c).Metadata.Name+" anew, for the claim "+c.Name)
		size += at.Size
	}
	return size, nil
}

// commonNode returns the Node that has all claims, and refuses volumes that cannot be replaced.
func (d *draft) commonNode(joining []claims.Volume, nodes []kube.Node) (node string) {
	byNode := map[string][]string{}
	if !d.Record.Vacant() {
		byNode[d.Record.On.Node] = d.Record.ClaimNames()
	}
	for _, v := range joining {
		claim, on := v.Spec.ClaimRef.Name, v.Nodes(nodes, d.consumers)
		switch {
		case v.Manager() != "":
			d.Refuse("%s manages the PersistentVolume %s itself, and would see its replacement as drift: let a StorageClass provide the claim %s", v.Manager(), v.Metadata.Name, claim)
		case v.Metadata.DeletionTimestamp != "":
			d.Refuse("the PersistentVolume of the claim %s is being deleted", claim)
		case len(on) == 0:
			d.Refuse("neither its volume nor a pod tells which Node has the claim %s: start its pod", claim)
		case d.Automatic && !v.Provisioned():
			d.Refuse("the volume of the new claim %s was made by hand, so its directory is moved only by %s", claim, api.AppCommand("protect", d.Name))
		}
		for _, name := range on {
			node = name
			byNode[name] = append(byNode[name], claim)
		}
		here, _ := storage.NodeNamed(nodes, node)
		for _, other := range d.inv.volumes {
			if other.Metadata.Name != v.Metadata.Name && steps.Overlap(v.Path(), other.Path()) && len(other.Nodes([]kube.Node{here}, nil)) > 0 {
				d.Refuse("the claim %s shares %s with the PersistentVolume %s: give each a directory of its own", claim, v.Path(), other.Metadata.Name)
			}
		}
	}
	if len(byNode) > 1 {
		var where []string
		for _, name := range slices.Sorted(maps.Keys(byNode)) {
			where = append(where, api.SomeOf(byNode[name])+" on "+name)
		}
		advice := "give each host's workloads a namespace of their own"
		if !d.Record.Vacant() && len(byNode) == 2 && node != d.Record.On.Node {
			advice = api.AppCommand("move", d.Name, "--to HOST") + " brings the protected ones to the other host; or " + advice
		}
		d.Refuse("its volumes are spread over hosts (%s), and a namespace is copied and moved as a whole: %s", strings.Join(where, "; "), advice)
	}
	return node
}

// chooseHost makes the member that is a Node the host of a namespace without claims.
func (d *draft) chooseHost(ctx context.Context, node string) error {
	record := d.Record
	hosts, err := d.Survey(ctx, &record.Record, steps.Args{})
	if err != nil {
		return err
	}
	i := slices.IndexFunc(hosts, func(b plan.HostInfo) bool { return b.Node == node })
	if i < 0 {
		d.Refuse("its volumes are on the Node %s, where no relevo of this release answers: `relevo members` shows whether it has joined, is up and is upgraded", node)
		return nil
	}
	record.On = hosts[i].Place
	record.Release.Info.Architectures = []string{hosts[i].Architecture}
	record.Retired(record.On.Host)
	if record.Second.Host == record.On.Host {
		record.Second, record.Chosen, record.Copy = plan.Place{}, false, nil
	}
	return nil
}

// planCopies chooses the second host. A namespace that could not come back on any is refused.
func (d *draft) planCopies(ctx context.Context, size int64) error {
	record, copyOn := d.Record, d.ParseHost(d.App.CopyOn)
	d.Target = record.Second
	if copyOn == "" && record.Second.Host != "" {
		return nil
	}
	hosts, err := d.Survey(ctx, &record.Record, steps.Args{})
	if err != nil {
		return err
	}
	need := record.Need()
	need.Size += size
	d.PlanSecond(hosts, need, record.On, copyOn)
	d.Target = record.Second
	return nil
}

func (d *draft) planUnprotect() {
	record := d.Record
	d.Warnings = append(d.Warnings, "the volumes of "+record.Namespace()+" get no copies and no place in backups, and `relevo status` does not warn of that")
	if record.IsNew() {
		return
	}
	if !d.Alive(record.On.Host) && slices.ContainsFunc(record.Claims, func(c plan.Claim) bool { return d.inv.isBound(original(c)) }) {
		d.Refuse("%s, which has its data, is off: switch it on, type %s first, or delete the claims", record.On.Host, storage.RestoreCommand(d.Name, ""))
	}
	record.Unprotecting = true
	record.Release.Number++
	for i, c := range record.Claims {
		record.Claims[i].Leaving = true
		d.Makes = append(d.Makes, "persistentvolume/"+original(c).Metadata.Name+" anew, for the claim "+c.Name+" on "+record.On.Host)
	}
	for _, p := range record.Places {
		where := "the copies and the data put aside in " + steps.Dir(d.Name, p.Disk) + " on " + p.Host
		if d.App.Purge && d.Alive(p.Host) {
			d.Goes = append(d.Goes, where)
		} else {
			d.Stays = append(d.Stays, where)
		}
	}
}

// noteAccepted stores whether the operator leaves a namespace unprotected on purpose.
func (t *Workload) noteAccepted(ctx context.Context, namespace string, accepted bool) error {
	var value any // null deletes the key
	if accepted {
		value = "true"
	}
	o := object{"metadata": map[string]any{"name": acceptedName}, "data": object{namespace: value}}
	err := t.API.Merge(ctx, systemConfigMaps+"/"+acceptedName, o, nil)
	switch {
	case !kube.IsNotFound(err):
		return err
	case accepted:
		return t.API.Create(ctx, systemConfigMaps, o, nil)
	}
	return nil
}
