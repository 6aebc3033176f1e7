package apps

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/claims"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/kube"
)

// maxClaims keeps the record of a namespace small enough for its witnesses.
const maxClaims = 64

var namespaceVerbs = []api.Verb{api.VerbVolumeProtect, api.VerbVolumeUnprotect, api.VerbAppMove, api.VerbAppCopy, api.VerbAppRestore}

func workloadsOf(users claims.Consumers) folder.Workloads {
	return folder.WorkloadsOf(users.Deployments())
}

// planNamespace plans an order for the volumes of a namespace.
func (d *draft) planNamespace(ctx context.Context) error {
	s := d.s
	if d.automatic && s.Unprotecting {
		d.Verb = api.VerbVolumeUnprotect
	}
	changesClaims := d.Verb == api.VerbVolumeProtect || d.Verb == api.VerbVolumeUnprotect
	switch {
	case d.Verb == api.VerbAppStop:
		d.refuse("%s has no move, copy or restore to cancel", api.AppSubject(d.Name))
	case !slices.Contains(namespaceVerbs, d.Verb):
		d.refuse("relevo manages only the volumes of %s: see `relevo volume --help`", api.AppSubject(d.Name))
	case s.version == "" && (!changesClaims || d.automatic):
		d.refuse("%s is not protected: type %s first", api.AppSubject(d.Name), api.AppCommand("protect", d.Name))
	case s.Unprotecting && d.Verb != api.VerbVolumeUnprotect && d.alive(s.On.Board):
		d.refuse("%s has not finished: type it again first", api.AppCommand("unprotect", d.Name))
	case s.Unsettled() && !changesClaims && d.alive(s.On.Board):
		d.refuse("%s has not finished: type it again first", api.AppCommand("protect", d.Name))
	case s.Vacant() && !changesClaims:
		d.refuse("%s has no claim: create its workloads again, and wait until `relevo volume` lists their claims", api.AppSubject(d.Name))
	}
	if len(d.Obstacles) > 0 {
		return nil
	}
	inv, err := d.inventory(ctx)
	if err != nil {
		return err
	}
	consumers, err := d.consumers(ctx, s.Namespace())
	if err != nil {
		return err
	}
	switch {
	case s.version == "" && len(inv.unrecorded(&s.Record)) == 0:
		d.refuse("%s has no claim that is bound to a local volume: `relevo volume` lists those that exist", api.AppSubject(d.Name))
	case d.Verb == api.VerbVolumeProtect:
		return d.planProtect(ctx, inv, consumers)
	case d.Verb == api.VerbVolumeUnprotect:
		d.planUnprotect(inv)
	case d.Verb != api.VerbAppCopy:
		d.Warnings = append(d.Warnings, "its pods on "+s.On.Board+" are deleted, and their replacements wait for the data")
		d.checkRestart(inv, consumers.Of(s.ClaimNames()...))
	}
	return nil
}

// checkRestart refuses to end pods that would not come back.
func (d *draft) checkRestart(inv inventory, users claims.Consumers) {
	if pod := users.Bare(); pod != "" {
		d.refuse("nothing would create %s again on another host: run it as a Deployment, or delete it", pod)
	}
	for _, v := range inv.unrecorded(&d.s.Record) {
		if claim := v.Spec.ClaimRef.Name; len(users.Of(claim)) > 0 {
			d.refuse("its pods also use the claim %s, which is not protected: type %s first", claim, api.AppCommand("protect", d.Name))
		} else {
			d.Warnings = append(d.Warnings, "the claim "+claim+" is not protected, and stays where and as it is")
		}
	}
}

// warnOfClaimAges names the claims that are newer than the data of a restore. It also names the last of the offers from before a
// claim: if that was deleted and created again, the later ones lack its former data.
func (d *draft) warnOfClaimAges(data time.Time, offers []plan.Offer) {
	for _, c := range d.s.Claims {
		if c.FirstCopy.IsZero() || data.Before(c.FirstCopy) {
			d.Warnings = append(d.Warnings, "the claim "+c.Name+" was protected after that data was copied: it starts empty, unless an earlier claim had its name")
			continue
		}
		var last plan.Offer
		for _, o := range offers {
			if o.Aside == "" && o.At.Before(c.FirstCopy) && o.At.After(last.At) {
				last = o
			}
		}
		if last.Host != nil {
			d.Warnings = append(d.Warnings, "if the claim "+c.Name+" has replaced a deleted one, --copy "+last.Name()+" is from before that")
		}
	}
}

func (d *draft) planProtect(ctx context.Context, inv inventory, consumers claims.Consumers) error {
	s := d.s
	for i, c := range s.Claims {
		if !inv.isBound(c.Volume) {
			s.Claims[i].Leaving = true
		}
	}
	if s.version == "" {
		all, err := d.namespaceRecords(ctx)
		if err != nil {
			return err
		}
		if len(all) >= maxApps {
			d.refuse("a cluster can have %d protected namespaces: unprotect one", maxApps)
		}
		d.formerHost(ctx)
		s.Places = slices.DeleteFunc(s.Places, func(p plan.Place) bool { return d.hosts.WasRemoved(p.Board) })
	}
	// Once no claim is left, new ones may be on another host. So the old ones go first, by themselves.
	if s.Vacant() && s.Unsettled() {
		s.Release.Number++
		return nil
	}
	size, err := d.planJoining(ctx, inv, consumers)
	if err != nil || len(d.Obstacles) > 0 {
		return err
	}
	if s.Vacant() {
		d.refuse("%s has no claim that is bound to a local volume; a new one is protected by itself", api.AppSubject(d.Name))
		return nil
	}
	if s.Unsettled() {
		s.Release.Number++
	}
	users := consumers.Of(s.ClaimNames()...)
	if s.version == "" {
		d.checkRestart(inv, users)
	}
	if uncopied := workloadsOf(users).Uncopied(); uncopied != "" {
		d.Warnings = append(d.Warnings, uncopied)
	}
	s.Release.Info.Memory = 0
	for _, p := range users.Pods() {
		s.Release.Info.Memory += requestedMemory(p)
	}
	return d.planCopies(ctx, size)
}

// planJoining adds the claims that the record lacks, and returns their size.
func (d *draft) planJoining(ctx context.Context, inv inventory, consumers claims.Consumers) (size int64, err error) {
	s, joining := d.s, inv.unrecorded(&d.s.Record)
	if len(joining) == 0 {
		return 0, nil
	}
	if len(joining)+len(s.Claims) > maxClaims {
		d.refuse("a protected namespace can have %d local claims: move some workloads to another one", maxClaims)
		return 0, nil
	}
	nodes, err := d.api.NodeList(ctx)
	if err != nil {
		return 0, err
	}
	node := d.commonNode(inv, joining, nodes, consumers)
	if len(d.Obstacles) > 0 {
		return 0, nil
	}
	if s.Vacant() {
		if err := d.chooseHost(ctx, node); err != nil || len(d.Obstacles) > 0 {
			return 0, err
		}
	}
	args := data.Args{Name: s.Name, Disk: s.On.Disk}
	for _, v := range joining {
		args.Claims = append(args.Claims, data.Claim{Name: v.Spec.ClaimRef.Name, Path: v.Path(), Joining: true})
	}
	found, err := d.locate(ctx, s.On.Board, args)
	if err != nil {
		d.refuse("%v", err)
		return 0, nil
	}
	s.On.Disk = found[0].Disk
	s.Remember(s.On)
	d.Warnings = append(d.Warnings, "each directory is renamed and leaves a link; its claim shows Lost for some seconds, and the pods keep running")
	for i, at := range found {
		c := plan.Claim{Claim: args.Claims[i], Volume: joining[i].Template()}
		switch {
		case at.Unfit != "":
			d.refuse("the claim %s cannot be protected: on %s, %s", c.Name, s.On.Board, at.Unfit)
		case at.Disk != s.On.Disk:
			d.refuse("the claims %s and %s are on different disks of %s: give each disk a namespace of its own", args.Claims[0].Name, c.Name, s.On.Board)
		case !c.Volume.Provisioned():
			d.Warnings = append(d.Warnings, "the PersistentVolume "+c.Volume.Metadata.Name+" was made by hand: applying its manifest fails while it is protected, and on "+s.On.Board+" only root can follow the link at "+at.Path)
		}
		c.Path = at.Path
		s.Claims = append(s.Claims, c)
		d.Makes = append(d.Makes, "persistentvolume/"+c.Volume.Metadata.Name+" anew, for the claim "+c.Name)
		size += at.Size
	}
	return size, nil
}

// commonNode returns the Node that has all claims, and refuses volumes that cannot be replaced.
func (d *draft) commonNode(inv inventory, joining []claims.Volume, nodes []kube.Node, consumers claims.Consumers) (node string) {
	byNode := map[string][]string{}
	if !d.s.Vacant() {
		byNode[d.s.On.Node] = d.s.ClaimNames()
	}
	for _, v := range joining {
		claim, on := v.Spec.ClaimRef.Name, v.Nodes(nodes, consumers)
		switch {
		case v.Manager() != "":
			d.refuse("%s manages the PersistentVolume %s itself, and would see its replacement as drift: let a StorageClass provide the claim %s", v.Manager(), v.Metadata.Name, claim)
		case v.Metadata.DeletionTimestamp != "":
			d.refuse("the PersistentVolume of the claim %s is being deleted", claim)
		case len(on) == 0:
			d.refuse("neither its volume nor a pod tells which Node has the claim %s: start its pod", claim)
		case d.automatic && !v.Provisioned():
			d.refuse("the volume of the new claim %s was made by hand, so its directory is moved only by %s", claim, api.AppCommand("protect", d.Name))
		}
		for _, name := range on {
			node = name
			byNode[name] = append(byNode[name], claim)
		}
		here, _ := nodeNamed(nodes, node)
		for _, other := range inv.volumes {
			if other.Metadata.Name != v.Metadata.Name && data.Overlap(v.Path(), other.Path()) && len(other.Nodes([]kube.Node{here}, nil)) > 0 {
				d.refuse("the claim %s shares %s with the PersistentVolume %s: give each a directory of its own", claim, v.Path(), other.Metadata.Name)
			}
		}
	}
	if len(byNode) > 1 {
		var where []string
		for _, name := range slices.Sorted(maps.Keys(byNode)) {
			where = append(where, api.SomeOf(byNode[name])+" on "+name)
		}
		advice := "give each host's workloads a namespace of their own"
		if !d.s.Vacant() && len(byNode) == 2 && node != d.s.On.Node {
			advice = api.AppCommand("move", d.Name, "--to HOST") + " brings the protected ones to the other host; or " + advice
		}
		d.refuse("its volumes are spread over hosts (%s), and a namespace is copied and moved as a whole: %s", strings.Join(where, "; "), advice)
	}
	return node
}

// chooseHost makes the member that is a Node the host of a namespace without claims.
func (d *draft) chooseHost(ctx context.Context, node string) error {
	s := d.s
	hosts, err := d.survey(ctx, &s.Record, data.Args{})
	if err != nil {
		return err
	}
	i := slices.IndexFunc(hosts, func(b plan.Board) bool { return b.Node == node })
	if i < 0 {
		d.refuse("its volumes are on the Node %s, where no relevo of this release answers: `relevo members` shows whether it has joined, is up and is upgraded", node)
		return nil
	}
	s.On = hosts[i].Place
	s.Release.Info.Architectures = []string{hosts[i].Architecture}
	s.Retired(s.On.Board)
	if s.Second.Board == s.On.Board {
		s.Second, s.Chosen, s.Copy = plan.Place{}, false, nil
	}
	return nil
}

// planCopies chooses the second host. A namespace that could not come back on any is refused.
func (d *draft) planCopies(ctx context.Context, size int64) error {
	s, copyOn := d.s, d.named(d.App.CopyOn)
	d.to = s.Second
	if copyOn == "" && s.Second.Board != "" {
		return nil
	}
	hosts, err := d.survey(ctx, &s.Record, data.Args{})
	if err != nil {
		return err
	}
	need := s.Need()
	need.Size += size
	second, why := plan.ChooseSecond(hosts, need, copyOn, s.On.Board)
	if second.Board == "" && copyOn != "" {
		d.Obstacles = append(d.Obstacles, why...)
	} else if second.Board == "" {
		d.refuse("no other host could take over: %s", strings.Join(why, "; "))
	} else if len(why) > 0 {
		d.Warnings = append(d.Warnings, "it could not come back on "+second.Board+" now: "+why[0])
	}
	s.Second, s.Chosen, d.to = second, copyOn != "", second
	return nil
}

// excludeMisfits marks the hosts on which the pods of a protected namespace could not run.
func (t *term) excludeMisfits(ctx context.Context, r *plan.Record, hosts []plan.Board, nodes []kube.Node) error {
	users, err := t.users(ctx, r)
	if err != nil {
		return err
	}
	for i := range hosts {
		host := &hosts[i]
		node, _ := nodeNamed(nodes, host.Node)
		switch own := r.Release.Info.Architectures; {
		case host.Absent != "":
		case len(own) > 0 && own[0] != host.Architecture: // Neither its images nor its file formats are known.
			host.Absent = "it is " + host.Architecture + ", and the data was written on " + own[0]
		default:
			host.Absent = users.Misfit(node)
		}
	}
	return nil
}

func (d *draft) planUnprotect(inv inventory) {
	s := d.s
	d.Warnings = append(d.Warnings, "the volumes of "+s.Namespace()+" get no copies and no place in backups, and `relevo status` does not warn of that")
	if s.version == "" {
		return
	}
	if !d.alive(s.On.Board) && slices.ContainsFunc(s.Claims, func(c plan.Claim) bool { return inv.isBound(c.Volume) }) {
		d.refuse("%s, which has its data, is off: switch it on, type %s first, or delete the claims", s.On.Board, restoreCommand(d.Name, ""))
	}
	s.Unprotecting = true
	s.Release.Number++
	for i, c := range s.Claims {
		s.Claims[i].Leaving = true
		d.Makes = append(d.Makes, "persistentvolume/"+c.Volume.Metadata.Name+" anew, for the claim "+c.Name+" on "+s.On.Board)
	}
	for _, p := range s.Places {
		where := "the copies and the data put aside in " + data.Dir(d.Name, p.Disk) + " on " + p.Board
		if d.App.Purge && d.alive(p.Board) {
			d.Goes = append(d.Goes, where)
		} else {
			d.Stays = append(d.Stays, where)
		}
	}
}

// noteAccepted stores whether the operator leaves a namespace unprotected on purpose.
func (t *term) noteAccepted(ctx context.Context, namespace string, accepted bool) error {
	var value any // null deletes the key
	if accepted {
		value = "true"
	}
	o := folder.Object{"metadata": map[string]any{"name": acceptedName}, "data": folder.Object{namespace: value}}
	err := t.api.Merge(ctx, systemConfigMaps+"/"+acceptedName, o, nil)
	switch {
	case !kube.IsNotFound(err):
		return err
	case accepted:
		return t.api.Create(ctx, systemConfigMaps, o, nil)
	}
	return nil
}
