package plan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/api"
)

// wantedStandbys lets a cluster be protected while one board is repaired.
const wantedStandbys = 2

// Draft has the roles. What only the boards can tell is still missing: see [Draft.Needs].
type Draft struct {
	Cluster
	spec      api.DeploySpec
	master    *Board
	vip       netip.Addr // invalid = a free one
	version   string     // or a channel
	roles     map[string]*role
	pods      clusterNetwork
	services  clusterNetwork
	obstacles []string
	warnings  []string
}

type role struct {
	api.Role
	why             string
	isChosenByOwner bool
	getsNoSteps     bool // the board gets no step
}

// Cast gives each board its role.
func Cast(c Cluster, spec api.DeploySpec) *Draft {
	d := &Draft{Cluster: c.withoutFormerMaster(), spec: spec, roles: map[string]*role{}}
	d.readFlags()
	if d.Paused {
		d.refuse("failover is paused, so no new standby could be tried: `sudo relevo resume` ends that")
	}
	if len(d.obstacles) == 0 {
		d.findMaster()
	}
	if d.master != nil {
		d.chooseVersionAndVIP()
		d.chooseNetworks()
		d.assignOtherRoles()
	}
	return d
}

func (d *Draft) refuse(format string, args ...any) {
	d.obstacles = append(d.obstacles, fmt.Sprintf(format, args...))
}

func (d *Draft) readFlags() {
	for _, f := range []struct {
		role  api.Role
		nodes []string
	}{{api.RoleMaster, strings.Fields(d.spec.Master)}, {api.RoleStandby, d.spec.Standbys}, {api.RoleWorker, d.spec.Workers}, {api.RoleVoter, d.spec.Voters}} {
		for _, node := range f.nodes {
			switch node = strings.TrimSuffix(strings.ToLower(strings.TrimSpace(node)), ".local"); {
			case d.board(node) == nil:
				d.refuse("%.70q is no member: `relevo members` lists them, and `sudo relevo join TOKEN` on a host adds it", node)
			case d.roles[node] != nil && d.roles[node].Role != f.role:
				d.refuse("%s is named as %s and as %s: give it one role", node, d.roles[node].Role, f.role)
			default:
				d.roles[node] = &role{Role: f.role, why: "as asked", isChosenByOwner: true}
			}
		}
	}
}

func (d *Draft) boardsWhere(is func(*Board) bool) (out []*Board) {
	for i := range d.Boards {
		if is(&d.Boards[i]) {
			out = append(out, &d.Boards[i])
		}
	}
	return out
}

func (d *Draft) hasRole(b *Board, r api.Role) bool {
	return d.roles[b.Node] != nil && d.roles[b.Node].Role == r
}

// mayPromote reports whether a board is a server, or may become one. The first deployment chooses among all hosts, which
// the owner has just let in. Later a host must be named, or it could make itself a server by what it tells of itself.
func (d *Draft) mayPromote(b *Board) bool {
	deployed := slices.ContainsFunc(d.Boards, func(o Board) bool { return !o.Member && o.Marker != nil && o.Marker.Whole })
	r := d.roles[b.Node]
	named := r != nil && r.isChosenByOwner && (r.Role == api.RoleMaster || r.Role == api.RoleStandby)
	return !b.Member || !deployed || named
}

func (b *Board) isUnfinishedMaster() bool { return b.Marker.Half() && b.Marker.Role == api.RoleMaster }

// isPinnedToNoServer reports whether a person has said in an earlier run that a board runs no server.
func (b *Board) isPinnedToNoServer() bool {
	return b.Marker != nil && b.Marker.Chosen && (b.Marker.Role == api.RoleWorker || b.Marker.Role == api.RoleVoter)
}

// findMaster finds the board whose k3s is the cluster, or else the best for a new one.
func (d *Draft) findMaster() {
	asked := d.boardsWhere(func(b *Board) bool { return d.hasRole(b, api.RoleMaster) })
	m, why := d.board(d.Master), "it is the master"
	if d.Master == "" {
		m, why = d.firstMaster(asked)
	}
	switch {
	case len(d.obstacles) > 0:
	case m == nil:
		d.refuse("no host can be the master: %s", d.whyNoMaster())
	case m.Absent != "" && d.Master != "":
		d.refuse("the master, %s, is needed: %s", m.Node, m.Absent)
	case m.Other != "":
		d.refuse("%s has %s, which is left alone: correct that, or add standbys by hand as docs/install.md tells", m.Node, m.Other)
	case m.whyNoNode() != "" || !m.Candidate && m.whyNoServer(nil, netip.Addr{}) != "":
		d.refuse("%s cannot be the master: %s", m.Node, cmp.Or(m.whyNoNode(), m.whyNoServer(nil, netip.Addr{})))
	case m.vxlanConflict(m) != "":
		d.refuse("%s cannot be the master: %s", m.Node, m.vxlanConflict(m))
	case m.Candidate && !m.VIP.IsValid():
		d.refuse("%s has no virtual IP, so agents would not find the next master: set candidate.vip "+api.InConfig, m.Node)
	case !m.Server && !m.Candidate && m.foreignCluster(nil, netip.Addr{}) != "":
		d.refuse("%s cannot be the master: %s", m.Node, m.foreignCluster(nil, netip.Addr{}))
	case !d.mayPromote(m):
		d.refuse("%s would be the master, which has all keys of the cluster: confirm that with --master %[1]s", m.Node)
	case len(asked) > 0 && asked[0] != m:
		d.refuse("%s is the master already: leave --master out; `sudo relevo switchover %s` moves it afterwards", m.Node, asked[0].Node)
	case d.roles[m.Node] != nil && !d.hasRole(m, api.RoleMaster) && (d.Master == "" || !d.hasRole(m, api.RoleStandby)):
		d.refuse("%s has the cluster's data, so it is the master: give it no other role", m.Node)
	default:
		d.master = m
		d.roles[m.Node] = &role{Role: api.RoleMaster, why: why}
	}
}

func (d *Draft) firstMaster(asked []*Board) (*Board, string) {
	// A board that is away may have begun a server, and a second one would be another cluster.
	for _, b := range d.boardsWhere(func(b *Board) bool { return b.Silent }) {
		d.refuse("%s may have a Kubernetes already, and %s: switch it on, or take it out with `sudo relevo remove %[1]s`", b.Node, b.Absent)
	}
	begun := d.boardsWhere(func(b *Board) bool { return b.Candidate || b.Standby || b.isUnfinishedMaster() })
	servers := d.boardsWhere(func(b *Board) bool { return b.Server && b.Other == "" })
	switch {
	case len(begun) > 1 || len(begun) == 1 && d.Served && !begun[0].isUnfinishedMaster():
		d.refuse("the cluster has candidates and no master at the moment: `relevo status` tells what to do")
		return nil, ""
	case len(begun) == 1:
		return begun[0], "an earlier run has begun with it"
	case len(asked) > 0:
		return asked[0], "as asked"
	case len(servers) > 1:
		d.refuse("%s and %s both have a k3s server with data: name the one to protect with --master", servers[0].Node, servers[1].Node)
		return nil, ""
	case len(servers) == 1:
		return servers[0], "it has the k3s server"
	}
	fit := d.boardsWhere(func(b *Board) bool {
		return d.roles[b.Node] == nil && !b.isPinnedToNoServer() && d.whyNoFirstMaster(b) == ""
	})
	slices.SortStableFunc(fit, compareAsServer)
	if len(fit) == 0 {
		return nil, ""
	}
	if i := slices.IndexFunc(fit, func(b *Board) bool { return len(b.Settings) > 0 }); i >= 0 {
		return fit[i], "its config.yaml has settings for the cluster"
	}
	return fit[0], "it has " + nominalMemory(fit[0].Memory) + " of memory, and no host is better suited"
}

func (d *Draft) whyNoFirstMaster(b *Board) string {
	return cmp.Or(b.whyNoNode(), b.vxlanConflict(b), b.foreignCluster(nil, netip.Addr{}), b.whyNoServer(nil, netip.Addr{}))
}

func (d *Draft) whyNoMaster() string {
	var why []string
	for _, b := range d.boardsWhere(func(*Board) bool { return true }) {
		why = append(why, b.Node+": "+cmp.Or(d.whyNoFirstMaster(b), "it was given another role"))
	}
	return strings.Join(why, "; ")
}

func (d *Draft) chooseVersionAndVIP() {
	m, wanted := d.master, strings.TrimSpace(d.spec.Version)
	// An earlier run has resolved a channel, which may have moved since.
	stored := ""
	if m.Marker.Half() {
		stored = m.Marker.Version
	}
	for _, b := range d.Boards {
		stored = cmp.Or(stored, b.Stored)
	}
	d.version = cmp.Or(m.Version, release.Version(wanted), wanted, stored)
	if v := release.Version(wanted); v != "" && v != d.version {
		d.refuse("%s has k3s %s, and this command upgrades nothing: leave --version out, and unset INSTALL_K3S_VERSION", m.Node, m.Version)
	}
	asked, err := netip.ParseAddr(strings.TrimSpace(strings.Split(d.spec.VIP, "/")[0]))
	switch {
	case d.spec.VIP != "" && err != nil:
		d.refuse("%.50q is no address: give --vip an unused IPv4 address of the hosts' network", d.spec.VIP)
	case m.Candidate && asked.IsValid() && asked != m.VIP.Addr():
		d.refuse("the cluster has the virtual IP %s: leave --vip out", m.VIP.Addr())
	case m.Candidate:
		d.vip = m.VIP.Addr()
	case asked.IsValid():
		d.vip = asked
	case m.Marker.Half():
		d.vip = m.Marker.VIP
	default:
		for _, a := range m.Told {
			if slices.ContainsFunc(m.Networks, func(p netip.Prefix) bool { return p.Contains(a) && p.Addr() != a }) {
				d.vip = cmp.Or(d.vip, a)
			}
		}
	}
}

func (d *Draft) whyNoK3s(b *Board) string {
	m := d.master
	if why := cmp.Or(b.whyNoNode(), b.vxlanConflict(m), b.foreignCluster(m, d.vip)); why != "" || b.CA != "" {
		return why
	}
	sameName := d.boardsWhere(func(o *Board) bool { return o != b && o.Name == b.Name && (o.CA != "" || o == m || o.Node < b.Node) })
	switch {
	case b.Version != "" && b.Version != m.Version:
		return fmt.Sprintf("it has k3s %s, which is left alone, and is not the master's: remove that program", b.Version)
	case len(sameName) > 0:
		return fmt.Sprintf("its Node would be called %s, as that of %s is: change node-name in its /etc/rancher/k3s/config.yaml", b.Name, sameName[0].Node)
	}
	return ""
}

// replacesNode reports whether a board has the name of a Node and lacks its password, as one with a new card does.
func (d *Draft) replacesNode(b *Board) bool {
	m := d.master
	return b != m && b.CA == "" && !b.Password && m.API != nil && slices.Contains(m.API.Nodes, b.Name)
}

func (d *Draft) assignOtherRoles() {
	var open []*Board
	standbys := 0
	for _, b := range d.boardsWhere(func(b *Board) bool { return b != d.master }) {
		r := d.initialRole(b)
		if d.roles[b.Node] = r; r.Role == api.RoleStandby {
			standbys++
		} else if r.why == "" {
			open = append(open, b)
		}
	}
	slices.SortStableFunc(open, compareAsServer)
	for _, b := range open {
		switch r := d.roles[b.Node]; {
		case len(d.spec.Standbys) > 0:
			r.why = "others were named as standbys"
		case standbys >= wantedStandbys:
			r.why = "two standbys are enough; --standby makes it another"
		case standbys > 0 && b.Memory < largeMemory:
			r.why = "it has " + nominalMemory(b.Memory) + " of memory, and a server should have 2 GB"
		default:
			r.Role, r.why = api.RoleStandby, "it has "+nominalMemory(b.Memory)+" of memory"
			standbys++
		}
	}
}

// initialRole returns the role of a board as far as it does not depend on the others. A worker without a reason could be a standby.
func (d *Draft) initialRole(b *Board) *role {
	r := d.roles[b.Node]
	isCandidate := b.Candidate && b.Other == "" && b.whyNoNode() == "" && d.mayPromote(b)
	if isCandidate || (b.Standby && b.Absent != "") {
		if r != nil && r.Role != api.RoleStandby {
			d.refuse("%s is a standby, and this command takes nothing away: `sudo relevo deploy undo %[1]s` does", b.Node)
		}
		return &role{Role: api.RoleStandby, why: cmp.Or(b.Absent, "it is one already"), getsNoSteps: b.Absent != ""}
	}
	noK3s, noServer := d.whyNoK3s(b), b.whyNoServer(d.master, d.vip)
	switch m := b.Marker; {
	case r == nil && noK3s == "" && b.isPinnedToNoServer():
		r = &role{Role: m.Role, why: "as asked in an earlier run", isChosenByOwner: true}
	case r == nil && m.Half() && noK3s+noServer == "" && m.Role == api.RoleStandby && d.mayPromote(b):
		r = &role{Role: m.Role, why: "an earlier run has begun with it", isChosenByOwner: m.Chosen}
	case r == nil && noK3s != "":
		r = &role{Role: api.RoleVoter, why: noK3s, getsNoSteps: true}
	case r == nil && noServer == "" && !d.mayPromote(b):
		r = &role{Role: api.RoleWorker, why: "a standby has all keys of the cluster: --standby " + b.Node + " makes it one"}
	case r == nil:
		r = &role{Role: api.RoleWorker, why: noServer}
	case r.Role == api.RoleVoter && noK3s == "" && !b.hasNoK3s():
		d.refuse("%s has k3s, and this command takes nothing away: `sudo relevo deploy undo %[1]s` does", b.Node)
	case r.Role == api.RoleVoter:
		r.getsNoSteps = b.Absent != "" || b.Marker != nil && b.Marker.Role != api.RoleVoter
	case noK3s != "" || r.Role == api.RoleStandby && noServer != "":
		d.refuse("%s cannot be a %s: %s", b.Node, r.Role, cmp.Or(noK3s, noServer))
	}
	return r
}
