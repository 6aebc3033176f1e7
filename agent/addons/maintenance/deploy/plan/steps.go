package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
)

// Question is a step that a board has to answer before the plan is complete.
type Question struct {
	Node string // "" = it need not be asked
	Args Args
}

// Needs returns the questions for the release and for the virtual IP.
func (d *Draft) Needs() (files, address Question) {
	if len(d.obstacles) > 0 {
		return
	}
	if arches := d.arches(); len(arches) > 0 {
		files = Question{d.Here, Args{Version: d.version, Source: d.spec.K3sSource, Arches: arches}}
	}
	if !d.master.Candidate {
		address.Node = d.master.Node
		if d.vip.IsValid() {
			address.Args.Wanted = d.vip.String()
		}
	}
	return files, address
}

// Refuse adds a reason why the plan cannot begin.
func (d *Draft) Refuse(why string) { d.refuse("%s", why) }

func (d *Draft) runsK3s(b *Board) bool {
	r := d.roles[b.Node]
	return r != nil && !r.getsNoSteps && r.Role != api.RoleVoter
}

func (d *Draft) runsServer(b *Board) bool { return d.runsK3s(b) && !d.hasRole(b, api.RoleWorker) }

func (d *Draft) needsPromotion(b *Board) bool { return b.Member && d.runsServer(b) }

func (d *Draft) lacksProgram(b *Board) bool { return d.runsK3s(b) && b.Version == "" }

func (d *Draft) arches() (out []release.Arch) {
	for _, b := range d.boardsWhere(d.lacksProgram) {
		out = append(out, release.ArchOf(b.Machine))
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (d *Draft) needsChange(b *Board) bool {
	_, byName := netip.ParseAddr(b.Joins) // a name may lead to the virtual IP
	joinsVIP := b.Joins != "" && (byName != nil || b.Joins == d.vip.String())
	switch {
	case !d.runsK3s(b):
		return false
	case b.Marker.Half() || b.Version == "" || !b.AgentUnit || !joinsVIP:
		return true
	case !d.runsServer(b):
		return false
	}
	return !b.Candidate || !b.ServerUnit || b == d.master && !d.advertisesVIP()
}

func (d *Draft) advertisesVIP() bool {
	return d.master.API != nil && slices.Equal(d.master.API.Advertised, []netip.Addr{d.vip})
}

// NewBuilder returns a builder that knows which steps of a deployment run on the master.
func NewBuilder(job api.Job) *jobs.Builder {
	return &jobs.Builder{Job: job, OnMaster: []string{Node, Spread, DeleteNode, Reclaim}}
}

// Job completes the plan with the answers to [Draft.Needs].
func (d *Draft) Job(files Release, vip netip.Prefix) api.Job {
	j := NewBuilder(api.Job{Verb: api.VerbDeploy, Obstacles: slices.Compact(d.obstacles), Warnings: d.warnings, From: files.From})
	if d.master == nil {
		return j.Seal()
	}
	if d.master.Candidate {
		vip = d.master.VIP
	}
	if d.vip = vip.Addr(); vip.IsValid() {
		j.VIP = d.vip.String()
	}
	if j.Version = files.Version; j.Version == "" {
		j.Version = release.Version(d.version)
	}
	j.PodNetwork, j.ServiceNetwork = d.pods.String(), d.services.String()
	for _, b := range d.boardsWhere(func(b *Board) bool { return d.runsServer(b) && !b.Candidate }) {
		j.Obstacles = append(j.Obstacles, b.conflictingDropIns(vip)...)
	}
	d.addSteps(j, vip)
	d.describe(j, files)
	return j.Seal()
}

func (d *Draft) addSteps(j *jobs.Builder, vip netip.Prefix) {
	m, changed := d.master, d.boardsWhere(d.needsChange)
	args := func(b *Board) Args {
		r := d.roles[b.Node]
		return Args{Role: r.Role, Chosen: r.isChosenByOwner, Name: b.Name, Bare: b.hasNoK3s(), Boot: b.Boot, Version: j.Version, Giver: d.Here, VIP: vip, Port: m.Port,
			DataDir: m.DataDir, First: b == m && d.Master == "", Source: api.K3sSource{Proxy: d.spec.Proxy, NoProxy: d.spec.NoProxy},
			Pods: d.pods.override(), Services: d.services.override()}
	}
	each := func(boards []*Board, steps func(*Board) []string) {
		j.Next()
		for _, b := range boards {
			j.Add(b.Node, args(b), steps(b)...)
		}
	}
	inTurn := func(boards []*Board, steps func(*Board) []string) {
		for _, b := range boards {
			each([]*Board{b}, steps)
		}
	}
	others := slices.DeleteFunc(slices.Clone(changed), func(b *Board) bool { return b == m })
	standbys := slices.DeleteFunc(slices.Clone(others), func(b *Board) bool { return !d.runsServer(b) })
	// A choice is noted on its board, so that the next run keeps to it.
	marked := d.boardsWhere(func(b *Board) bool {
		r := d.roles[b.Node]
		return d.needsChange(b) || r.isChosenByOwner && !r.getsNoSteps && r.Role != api.RoleStandby && (b.Marker == nil || !b.Marker.Chosen || !b.Marker.Whole)
	})

	// No board changes before all have their files.
	if arches := d.arches(); len(arches) > 0 {
		j.Add(d.Here, Args{Version: j.Version, Source: d.spec.K3sSource, Arches: arches}, Download)
	}
	each(changed, func(b *Board) []string { return when(d.lacksProgram(b) && b.Node != d.Here, Fetch) })
	j.Next()
	for _, b := range d.boardsWhere(d.needsPromotion) {
		j.Add(d.Here, Args{Promoted: b.Node}, Promote)
	}
	each(others, func(b *Board) []string { return when(d.replacesNode(b), Reclaim) })
	for _, b := range others {
		if d.replacesNode(b) {
			j.Warnings = append(j.Warnings, b.Node+" takes the place of the Node "+b.Name+", which is made anew: set its labels and taints again")
		}
	}
	each(marked, always(Begin))
	// The board that leads boots last: the person's terminal is there.
	inTurn(changed, func(b *Board) []string { return when(b.Cgroup == CgroupOff && b.Node != d.Here, Cgroup) })
	inTurn(changed, func(b *Board) []string { return when(b.Cgroup == CgroupOff && b.Node == d.Here, Cgroup) })
	each(changed, always(Program))
	if d.needsChange(m) && m.isInstalledByDeploy() {
		inTurn([]*Board{m}, always(Units, Start, Candidate, Join))
	} else if d.needsChange(m) { // a server that runs must not send its agents to an address that nobody has yet
		inTurn([]*Board{m}, always(slices.Concat(when(!m.Server || m.Candidate && (!m.ServerUnit || m.Version == ""), Units, Start), []string{Candidate, Units}, when(!d.advertisesVIP(), Advertise), []string{Join})...))
	}
	each(others, always(Units, Join))
	each(changed, always(Node))
	inTurn(standbys, always(Candidate))
	each(standbys, always(Copy))
	d.addSpread(j)
	if len(standbys) > 0 && !d.spec.NoSwitchover {
		inTurn([]*Board{standbys[0], m}, always(Switchover))
	}
	each(marked, always(Finish))
	if here := d.board(d.Here); !slices.Contains(marked, here) && (len(d.arches()) > 0 || here.Stored != "" && len(marked) > 0) {
		j.Add(d.Here, Args{}, Finish) // its store
	}
	if j.Next(); len(j.Steps) > 0 {
		j.Add(d.Here, Args{}, EndToken)
		j.Next()
		j.Add(m.Node, Args{}, Status)
	}
}

func always(names ...string) func(*Board) []string { return func(*Board) []string { return names } }

func when(needed bool, names ...string) []string {
	if needed {
		return names
	}
	return nil
}

func (d *Draft) describe(j *jobs.Builder, files Release) {
	has := func(node, name string) bool {
		return slices.ContainsFunc(j.Steps, func(s api.JobStep) bool { return s.Name == name && (node == "" || s.Node == node) })
	}
	order := []api.Role{api.RoleMaster, api.RoleStandby, api.RoleWorker, api.RoleVoter}
	for _, role := range order {
		for _, b := range d.boardsWhere(func(b *Board) bool { return d.hasRole(b, role) }) {
			out := api.JobBoard{Node: b.Node, Role: role, Why: d.roles[b.Node].why, Promoted: d.needsPromotion(b), Silent: b.Silent}
			if d.needsChange(b) {
				out.Warnings = b.warnings(d.runsServer(b))
			}
			if d.needsChange(b) && b != d.master && len(b.Settings) > 0 {
				out.Warnings = append(out.Warnings, "its config.yaml has "+strings.Join(b.Settings, ", ")+", and only the master's settings count for the cluster: a worker drops them, and a standby with other values is not ready")
			}
			if out.Promoted {
				out.Warnings = append(out.Warnings, "it becomes a server: it gets all keys of the cluster, and root there is an admin")
			}
			if role == api.RoleWorker && b.Member && has(b.Node, Join) && d.master.API != nil && d.master.API.SharesToken {
				out.Warnings = append(out.Warnings, "it gets k3s's server token, which makes root there an admin of Kubernetes, since this k3s has no agent-token: docs/security.md tells how to set one")
			}
			if has(b.Node, Advertise) {
				out.Warnings = append(out.Warnings, "its k3s restarts for the virtual IP: the API is away for those seconds, and pods go on")
			}
			if has(b.Node, Join) && b != d.master && !b.isInstalledByDeploy() {
				out.Warnings = append(out.Warnings, "its k3s agent restarts, and pods go on")
			}
			j.Boards = append(j.Boards, out)
		}
	}
	warn := func(needed bool, format string, args ...any) {
		if needed {
			j.Warnings = append(j.Warnings, fmt.Sprintf(format, args...))
		}
	}
	standbys := len(d.boardsWhere(func(b *Board) bool { return d.hasRole(b, api.RoleStandby) }))
	for _, n := range []clusterNetwork{d.pods, d.services} {
		warn(n.replaces != "", "the %s is %s, because %s", n.name, n.prefix, n.replaces)
	}
	warn(standbys == 0, "no host can be a standby, so the loss of %s ends the cluster: join one with 1 GB of memory or more, and run this again with --standby HOST", d.master.Node)
	warn(standbys > 0 && len(d.Boards) < 3, "an automatic failover needs three hosts, of which one may be a Pi Zero, or a tiebreaker: `relevo status` shows how to set one")
	warn(len(files.NoImages) > 0, "%s has no images for %s: those hosts pull them from the internet", files.From, strings.Trim(fmt.Sprint(files.NoImages), "[]"))
	warn(has("", Switchover) && d.master.Server && !d.master.Marker.Half(), "the test at the end moves the master there and back, and the API is away for some seconds each time: --no-switchover leaves it out")
	warn(has(d.Here, Cgroup), "%s restarts, and goes on by itself: `relevo deploy status --watch` shows how far it is", d.Here)
}
