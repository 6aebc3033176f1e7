package storage

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
)

// Arguments of [plan.ChooseHost] and [plan.ChooseCopyTarget] that leave the choice open.
const (
	anyHost       = ""
	excludeNoHost = ""
)

// ApplyHostFlag parses a flag value of the form HOST or HOST:DIRECTORY, and returns the host. A directory is stored in
// the record as that host's location for the data. The request is refused if the directory is invalid, or would change
// the location on the primary.
func (d *Draft) ApplyHostFlag(text string) string {
	host, disk, hasDisk := strings.Cut(text, ":")
	host = strings.ToLower(host)
	currentDisk := d.Record.Disk(host)
	switch {
	case !hasDisk:
	case !steps.ValidDisk(filepath.Clean(disk)) || host == "":
		d.Refuse("%.100q is not a host with a directory: write it as pi2:/mnt/usb", text)
	case host == d.Record.Primary.Host && currentDisk != filepath.Clean(disk):
		d.Refuse("its data on %s is in %s: move it to another host, delete that folder, and move it back",
			host, steps.Dir(d.Record.Name, currentDisk))
	default:
		d.Record.AddPlace(plan.Place{Host: host, Disk: filepath.Clean(disk)})
	}
	return host
}

// PlanMove plans to move the data to another host, without loss.
func (d *Draft) PlanMove(ctx context.Context) error {
	if !d.RequirePrimary() {
		return nil
	}
	record := d.Record
	// After RequirePrimary, a primary that does not answer is known to be off.
	if !d.Hosts.Alive(record.Primary.Host) {
		d.Refuse("%s is off, so only its copy can move: %s", record.Primary.Host, RestoreCommand(d.Record.Name, ""))
		return nil
	}
	to := d.ApplyHostFlag(d.Request.App.On)
	copyOn := d.ApplyHostFlag(d.Request.App.CopyOn)
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil {
		return err
	}
	if d.Refused() { // ApplyHostFlag has rejected a flag. The plan carries the reason.
		return nil
	}
	need := record.Need()
	// Unless the operator has named a host, try the copy target first, and then any host but the primary.
	target, why := plan.ChooseHost(hosts, need, cmp.Or(to, record.CopyTarget.Host), record.Primary.Host)
	if to == "" && (why != nil || plan.HostNamed(hosts, target.Host).Lacks != "") {
		target, why = plan.ChooseHost(hosts, need, anyHost, record.Primary.Host)
	}
	d.Target = target
	d.Plan.Obstacles = why
	if d.Refused() {
		return nil
	}
	d.PlanCopyTarget(hosts, need, target, copyOn)
	d.Warn(plan.HostNamed(hosts, target.Host).Lacks)
	d.checkRoomForMove(hosts, need.Size)
	return d.checkLeftBehind(ctx)
}

// PlanCopy plans a request for a copy: for a backup if the request names one, otherwise to the copy target. The latter
// also applies --copy-on, --accept-loss and --in-place to the record. A refusal goes into d.Plan, and is not returned
// as an error.
func (d *Draft) PlanCopy(ctx context.Context) error {
	if d.Request.App.Backup != nil {
		d.planCopyForBackup()
		return nil
	}
	if !d.RequirePrimary() {
		return nil
	}
	record := d.Record
	copyOn := d.ApplyHostFlag(d.Request.App.CopyOn)
	hosts, err := d.Survey(ctx, record, steps.Args{})
	if err != nil {
		return err
	}
	if d.Refused() { // ApplyHostFlag has rejected a flag. The plan carries the reason.
		return nil
	}
	if d.Request.App.DeleteAside {
		if err := d.planDiscard(ctx); err != nil {
			return err
		}
	}
	if d.Request.App.AcceptLoss {
		d.acceptLoss()
	}
	// InPlace lets a later recovery delete older copies to make room. Without the flag, the setting stays.
	if d.Request.App.InPlace != nil {
		record.InPlace = *d.Request.App.InPlace
	}
	d.PlanCopyTarget(hosts, record.Need(), record.Primary, copyOn)
	d.Target = record.CopyTarget
	if record.InPlace {
		d.Warn("if " + record.Primary.Host + " is lost and " + d.Target.Host +
			" has no room for the data beside its copies, the older copies are deleted")
	}
	return nil
}

// acceptLoss applies --accept-loss. After a recovery from a copy, the writes made since that copy exist only on the
// former primary. The record tracks that data, in order to warn the operator: in Stale until the host returns, and then
// in Asides. acceptLoss clears the causes of these warnings. It deletes no data, and lists the remaining set-aside
// directories in Plan.Stays.
func (d *Draft) acceptLoss() {
	record := d.Record
	for _, aside := range record.Asides {
		dir := filepath.Join(steps.Dir(record.Name, record.Disk(aside.Host)), aside.Name)
		d.Plan.Stays = append(d.Plan.Stays, dir+" on "+aside.Host+", until you delete it")
	}
	record.Asides = nil
	if record.LastRecovery != nil && !record.LastRecovery.Lost.IsZero() { // It was an automatic failover.
		record.LastRecovery = nil
	}
	for i := range record.Stale { // Its host may never return.
		record.Stale[i].HasLostWrites = false
	}
}

// PlanCopyTarget sets the record's copy target for data that will be on primary. It chooses a target only if the
// operator has named a host (named) or the record has none. If no host fits, it refuses a request that needs a target,
// and otherwise warns. It also warns of doubtful disks and of too little room.
func (d *Draft) PlanCopyTarget(hosts []plan.HostInfo, need plan.Need, primary plan.Place, named string) {
	record := d.Record
	if named != "" || record.CopyTarget.Host == "" {
		target, why := d.chooseCopyTarget(hosts, need, named, primary.Host)
		switch {
		case target.Host == "" && (named != "" || d.Request.Verb == api.VerbAppCopy):
			// No host fits, and the operator has asked for this host or for a copy. Adding obstacles refuses the
			// request.
			d.Plan.Obstacles = append(d.Plan.Obstacles, why...)
		case target.Host == "" && d.operation().NeedsCopyTarget:
			d.Refuse("no other host could take over: %s", strings.Join(why, "; "))
		case target.Host == "":
			d.Warn("no other host can take its copies, so its data is lost with " +
				primary.Host + ": " + strings.Join(why, "; "))
		case len(why) > 0: // The target can store copies, but could not run the pods.
			d.Warn("it could not come back on " + target.Host + " now: " + why[0])
		}
		record.CopyTarget = target
		record.CopyTargetPinned = named != ""
	}
	for _, host := range hosts {
		if host.Caveat != "" && (host.Host == primary.Host || host.Host == record.CopyTarget.Host) {
			d.Warn("on " + host.Host + ", " + host.Caveat)
		}
		isCopyTarget := host.Host == record.CopyTarget.Host && host.Host != primary.Host
		if isCopyTarget && host.Unavailable == "" && host.Room < host.RoomToStart(need.Size) {
			d.Warn(fmt.Sprintf("%s has room for %d MB before its disk is too full for Kubernetes: too little to start there beside older copies",
				host.Host, max(0, host.Room)>>20))
		}
	}
}

// warnOfCopyOn tells if the plan ends the owner's choice of the second host. named is that host, or "".
func (d *Draft) warnOfCopyOn(named string) {
	verb := d.Request.Verb
	switch {
	case named == "" || d.Request.App.CopyOn != "":
	case !d.Record.CopyTargetPinned:
		d.notice = plan.CopyOnEnds(named)
		d.Warn(d.notice)
	case d.Target.Host != named || d.FinalPrimary.Host != "":
	case verb == api.VerbAppRestore:
		d.Warn(plan.CopyOnEnds(named))
	case verb == api.VerbAppMove:
		d.Warn("its --copy-on " + named + " becomes --copy-on " + d.Record.Primary.Host + ", since the two hosts swap their roles")
	}
}

// SupersedeOldRecord prepares a new record whose name may have been used before. Hosts save records on their disks, and
// the highest revision wins, so the new record gets a higher revision than the saved ones. It also inherits the old
// record's Places, the hosts that may still have directories. The result is the old record, or nil.
func (d *Draft) SupersedeOldRecord(ctx context.Context) *plan.Record {
	record := d.Record
	states := map[string]hostRecord{}
	without := d.hostsWithout(ctx, record.Name)
	d.controller.loadHostRecords(ctx, record, slices.DeleteFunc(Reachable(d.Hosts), func(host string) bool { return without[host] }), states)
	latest := newestState(states, d.stored.stamp.Revision)
	// The stamp holds the record's revision, whose major number is Epoch. Starting from the clock also beats old
	// records on hosts that are away now. Outrank raises it further if a host that has answered is ahead.
	d.stored.stamp.Epoch = d.Hosts.Now().UnixMilli()
	d.stored.stamp.Outrank(latest.Revision)
	saved := decodeSavedRecord(d.Record.Name, latest)
	if saved == nil {
		return nil
	}
	for _, place := range saved.Record.Places {
		if !record.HasPlace(place.Host) {
			record.AddPlace(place)
		}
	}
	return &saved.Record
}

// survey asks all members in parallel for their room, memory and copies of a record, and marks those that could not
// run its pods. look has the options of [steps.Look].
func (c *Controller) survey(ctx context.Context, record *plan.Record, look steps.Args) ([]plan.HostInfo, error) {
	defer c.takeStepTurn(ctx, record)()
	return c.surveyWith(ctx, new(Batch), nil, record, look)
}

// surveyWith is survey with the answers of a batch. The hosts in without have nothing of the record.
func (c *Controller) surveyWith(ctx context.Context, batch *Batch, without map[string]bool, record *plan.Record, look steps.Args) (hosts []plan.HostInfo, err error) {
	nodes, err := c.Kube.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	batch.readsLoads.Do(c.loads.forget)
	loads, err := c.loads.get(ctx, c.Kube)
	if err != nil {
		return nil, err
	}
	workload := c.workloadOf(record.Name)
	templates, err := workload.Templates(ctx, record)
	if err != nil {
		return nil, err
	}
	needs := templates.Needs()
	look.HostPaths = pathsOf(needs)
	members := c.Hosts.KnownMembers()
	hosts = make([]plan.HostInfo, len(members))
	var wg sync.WaitGroup
	for i, member := range members {
		host := &hosts[i]
		host.Host = member.Node
		host.Disk = record.Disk(member.Node)
		host.Master = member.Node == c.Hosts.Self()
		switch {
		case c.Hosts.IsGuest(member.Node):
			host.Unavailable = "it is a guest, and gets no data"
		case member.Status != gossip.Alive:
			host.Unavailable = "it does not answer"
		case cluster.DiskFailed(member):
			host.Unavailable = errDiskFailed.Error()
		default:
			wg.Go(func() {
				args := look
				args.Name = record.Name
				if without[member.Node] {
					args.Name = anyNewRecord
				}
				args.Disk = host.Disk
				args.Eviction = c.evictionThresholds(ctx, guessNodeName(member, nodes))
				// Ask the host which of its disks contains the parent directory of the first claim. The answer,
				// host.SameDisk, becomes the disk for the data unless the record already names one.
				if len(record.Claims) > 0 {
					args.SameDiskAs = filepath.Dir(record.Claims[0].Path)
				}
				var err error
				if host.Facts, err = batch.look(ctx, c.Hosts, member.Node, args); err != nil {
					host.Unavailable = err.Error()
				} else {
					host.Disk = cmp.Or(host.Disk, host.SameDisk)
					addNodeInfo(host, member.Addr, nodes, loads)
				}
			})
		}
	}
	wg.Wait()
	return hosts, cmp.Or(workload.MarkUnfitHosts(ctx, record, hosts, nodes), c.markLacking(ctx, record, needs, hosts), ctx.Err())
}

// guessNodeName returns the Node with a member's name or address, or "".
func guessNodeName(member gossip.Member, nodes []kube.Node) string {
	for _, node := range nodes {
		if node.Name == member.Node || node.Address == member.Addr {
			return node.Name
		}
	}
	return ""
}

const notANode = "it is not a Kubernetes Node; with k3s, `sudo relevo deploy k3s` makes it one"

// addNodeInfo finds a host's Node by name or address, and fills in its architecture, its unrequested memory and
// whether it takes pods.
func addNodeInfo(host *plan.HostInfo, addr string, nodes []kube.Node, loads podLoads) {
	i := slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Name == host.NodeName })
	if i < 0 {
		i = slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Address == addr })
	}
	if i < 0 {
		host.Unavailable = notANode
		return
	}
	node := nodes[i]
	host.Node = node.Name
	host.Unavailable = node.Closed // why it takes no new pods, or ""
	host.Full = node.Pressure != ""
	host.Architecture = node.Architecture
	host.UnrequestedMemory = kube.Quantity(node.Memory) - loads.on(node.Name)["memory"]
}

// NodeNamed returns the Node with the given name, and whether it was found. If not, only the result's Name is set.
func NodeNamed(nodes []kube.Node, name string) (kube.Node, bool) {
	for _, node := range nodes {
		if node.Name == name {
			return node, true
		}
	}
	return kube.Node{Name: name}, false
}
