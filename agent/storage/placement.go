package storage

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

// ParseHost reads HOST or HOST:DIRECTORY, and notes the directory for that host.
func (d *Draft) ParseHost(text string) string {
	host, disk, has := strings.Cut(text, ":")
	host = strings.ToLower(host)
	switch was := d.Record.Disk(host); {
	case !has:
	case !steps.ValidDisk(filepath.Clean(disk)) || host == "":
		d.Refuse("%.100q names no host with a folder: write it as pi2:/mnt/usb", text)
	case host == d.Record.On.Host && was != filepath.Clean(disk):
		d.Refuse("its data on %s lies in %s: move it to another host, delete that folder, and move it back", host, steps.Dir(d.Record.Name, was))
	default:
		d.Record.Remember(plan.Place{Host: host, Disk: filepath.Clean(disk)})
	}
	return host
}

// PlanMove plans to move the data to another host, without loss.
func (d *Draft) PlanMove(ctx context.Context) error {
	if !d.RequireHost() {
		return nil
	}
	record := d.Record
	if !d.Hosts.Alive(record.On.Host) {
		d.Refuse("%s is off, so only its copy can move: %s", record.On.Host, RestoreCommand(d.Record.Name, ""))
		return nil
	}
	to, copyOn := d.ParseHost(d.Request.App.On), d.ParseHost(d.Request.App.CopyOn)
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil || d.Refused() {
		return err
	}
	need := record.Need()
	target, why := plan.Choose(hosts, need, cmp.Or(to, record.Second.Host), record.On.Host)
	if to == "" && why != nil {
		target, why = plan.Choose(hosts, need, "", record.On.Host)
	}
	if d.Target, d.Plan.Obstacles = target, why; d.Refused() {
		return nil
	}
	d.PlanSecond(hosts, need, target, copyOn)
	d.checkRoomForMove(hosts, need.Size)
	return d.checkLeftBehind(ctx)
}

// PlanCopy plans a copy, for the second host or for a backup.
func (d *Draft) PlanCopy(ctx context.Context) error {
	if d.Request.App.Backup != nil {
		d.planCopyForBackup()
		return nil
	}
	if !d.RequireHost() {
		return nil
	}
	record, copyOn := d.Record, d.ParseHost(d.Request.App.CopyOn)
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil || d.Refused() {
		return err
	}
	if d.Request.App.AcceptLoss {
		for _, a := range record.Asides {
			d.Plan.Stays = append(d.Plan.Stays, filepath.Join(steps.Dir(d.Record.Name, record.Disk(a.Host)), a.Name)+" on "+a.Host+", until you delete it")
		}
		record.Asides = nil
		if record.CameBack != nil && !record.CameBack.Lost.IsZero() {
			record.CameBack = nil
		}
		for i := range record.Stale { // Its host may never return.
			record.Stale[i].Lost = false
		}
	}
	if d.Request.App.InPlace != nil {
		record.InPlace = *d.Request.App.InPlace
	}
	d.PlanSecond(hosts, record.Need(), record.On, copyOn)
	if d.Target = record.Second; record.InPlace {
		d.Plan.Warnings = append(d.Plan.Warnings, "if "+record.On.Host+" is lost and "+d.Target.Host+" has no room for the data beside its copies, the older copies are deleted")
	}
	return nil
}

// PlanSecond chooses the host for the copies of data that will be on runs, if one is named or there is none yet.
func (d *Draft) PlanSecond(hosts []plan.HostInfo, need plan.Need, runs plan.Place, named string) {
	record := d.Record
	if named != "" || record.Second.Host == "" {
		second, why := plan.ChooseSecond(hosts, need, named, runs.Host)
		switch {
		case second.Host == "" && (named != "" || d.Request.Verb == api.VerbAppCopy):
			d.Plan.Obstacles = append(d.Plan.Obstacles, why...)
		case second.Host == "" && d.operation().NeedsCopyTarget:
			d.Refuse("no other host could take over: %s", strings.Join(why, "; "))
		case second.Host == "":
			d.Plan.Warnings = append(d.Plan.Warnings, "no other host can take its copies, so its data is lost with "+runs.Host+": "+strings.Join(why, "; "))
		case len(why) > 0:
			d.Plan.Warnings = append(d.Plan.Warnings, "it could not come back on "+second.Host+" now: "+why[0])
		}
		record.Second, record.Chosen = second, named != ""
	}
	for _, h := range hosts {
		if h.Caveat != "" && (h.Host == runs.Host || h.Host == record.Second.Host) {
			d.Plan.Warnings = append(d.Plan.Warnings, "on "+h.Host+", "+h.Caveat)
		}
		if h.Host == record.Second.Host && h.Host != runs.Host && h.Absent == "" && h.Room < roomToStart(h, need.Size) {
			d.Note(fmt.Sprintf("%s has room for %d MB before its disk is too full for Kubernetes: too little to start there beside older copies", h.Host, max(0, h.Room)>>20))
		}
	}
}

// Succeed makes a new record outrank the last one of its name that the disks have, and returns that; nil = there is none.
func (d *Draft) Succeed(ctx context.Context) *plan.Record {
	record, states := d.Record, map[string]witness{}
	d.controller.loadStates(ctx, d.Record.Name, Reachable(d.Hosts), states)
	latest := latestState(states, d.stored.stamp.Revision)
	d.stored.stamp.Epoch = d.Hosts.Now().UnixMilli()
	d.stored.stamp.Outrank(latest.Revision)
	w := decodeTestimony(d.Record.Name, latest)
	if w == nil {
		return nil
	}
	for _, p := range w.Record.Places {
		if !record.HasPlace(p.Host) {
			record.Remember(p)
		}
	}
	return &w.Record
}

// Survey asks all members how they are for an application.
func (t *Term) Survey(ctx context.Context, r *plan.Record, look steps.Args) (hosts []plan.HostInfo, err error) {
	nodes, err := t.Kube.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	pods, err := t.Kube.Pods(ctx, "", "")
	if err != nil {
		return nil, err
	}
	members := t.Hosts.KnownMembers()
	hosts = make([]plan.HostInfo, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		b := &hosts[i]
		b.Host, b.Disk, b.Master = m.Node, r.Disk(m.Node), m.Node == t.Hosts.Self()
		switch {
		case t.Hosts.IsGuest(m.Node):
			b.Absent = "it is a guest, and gets no data"
		case m.Status != gossip.Alive:
			b.Absent = "it does not answer"
		default:
			wg.Go(func() {
				args := look
				args.Name, args.Disk, args.Eviction = r.Name, b.Disk, t.eviction(ctx, nodeOf(m, nodes))
				if len(r.Claims) > 0 {
					args.Near = filepath.Dir(r.Claims[0].Path)
				}
				if err := t.Hosts.Ask(ctx, m.Node, steps.Look, args, &b.Facts); err != nil {
					b.Absent = err.Error()
				} else {
					b.Disk = cmp.Or(b.Disk, b.SameDisk)
					describeNode(b, m.Addr, nodes, pods)
				}
			})
		}
	}
	wg.Wait()
	return hosts, cmp.Or(t.workload(r.Name).MarkMisfits(ctx, r, hosts, nodes), ctx.Err())
}

// nodeOf guesses the Node of a member before that has named it; "" = there is none.
func nodeOf(m gossip.Member, nodes []kube.Node) string {
	for _, n := range nodes {
		if n.Name == m.Node || n.Address == m.Addr {
			return n.Name
		}
	}
	return ""
}

// roomToStart returns what a host needs for a copy of some size, and the data beside it.
func roomToStart(h plan.HostInfo, size int64) int64 {
	if h.Newest == nil {
		return 2 * size
	}
	return 2*size - min(size, h.Newest.Size)
}

const notANode = "it is no Node of Kubernetes; with k3s, `sudo relevo deploy k3s` makes it one"

func describeNode(b *plan.HostInfo, addr string, nodes []kube.Node, pods []kube.Pod) {
	i := slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Name == b.NodeName })
	if i < 0 {
		i = slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Address == addr })
	}
	if i < 0 {
		b.Absent = notANode
		return
	}
	n := nodes[i]
	b.Node, b.Absent, b.Architecture, b.Unrequested = n.Name, n.Closed, n.Architecture, kube.Quantity(n.Memory)
	for _, p := range pods {
		if p.Spec.NodeName == n.Name {
			b.Unrequested -= RequestedMemory(p)
		}
	}
}

// RequestedMemory returns what the containers of a pod request.
func RequestedMemory(p kube.Pod) (bytes int64) {
	for _, c := range p.Spec.Containers {
		bytes += kube.Quantity(c.Resources.Requests.Memory)
	}
	return bytes
}

// NodeNamed finds a Node. One that does not exist has only its name.
func NodeNamed(nodes []kube.Node, name string) (kube.Node, bool) {
	for _, n := range nodes {
		if n.Name == name {
			return n, true
		}
	}
	return kube.Node{Name: name}, false
}
