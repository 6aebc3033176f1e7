package plan

import (
	"cmp"
	"fmt"
	"slices"

	deployplan "relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/api"
)

// versionNumbers returns the minor version, the patch and k3s's own count. All releases have the major version 1.
func versionNumbers(version string) []int {
	n := make([]int, 3)
	_, _ = fmt.Sscanf(version, "v1.%d.%d+k3s%d", &n[0], &n[1], &n[2]) // what follows a part that is none counts as 0
	return n
}

func compareVersions(a, b string) int { return slices.Compare(versionNumbers(a), versionNumbers(b)) }

// MasterVersion returns the master's version of k3s; "" = it has none. Its program is replaced only after it has handed over.
func (c Cluster) MasterVersion() string {
	for _, b := range c.withRole(api.RoleMaster) {
		return b.K3s
	}
	return ""
}

// PendingVersion returns the version of an upgrade that has not reached all boards; "" = there is none.
func (c Cluster) PendingVersion() (version string) {
	for _, b := range c.Boards {
		if b.K3s != "" && (b.K3s != c.MasterVersion() || b.Unfinished) && compareVersions(b.K3s, version) > 0 {
			version = b.K3s
		}
	}
	if version != "" && compareVersions(version, c.MasterVersion()) < 0 {
		return c.MasterVersion()
	}
	return version
}

// NextChannel returns the channel to take in the place of a version that is too far or lies behind; "" = it will do.
func (c Cluster) NextChannel(version string) string {
	switch now, then := versionNumbers(c.MasterVersion())[0], versionNumbers(version)[0]; {
	case then > now+1:
		return fmt.Sprint("v1.", now+1)
	case then < now:
		return fmt.Sprint("v1.", now)
	}
	return ""
}

// Arches returns those of the boards whose k3s is not a version.
func (c Cluster) Arches(version string) (out []release.Arch) {
	for _, b := range c.Boards {
		if b.K3s != "" && b.K3s != version {
			out = append(out, release.ArchOf(b.Machine))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// upgradeObstacle tells why the cluster cannot go to a version.
func (c Cluster) upgradeObstacle(version string) string {
	now := c.MasterVersion()
	newer := slices.IndexFunc(c.Boards, func(b Board) bool { return b.K3s != "" && compareVersions(b.K3s, version) > 0 })
	oldest := now
	for _, b := range c.Boards {
		if b.K3s != "" && compareVersions(b.K3s, oldest) < 0 {
			oldest = b.K3s
		}
	}
	switch {
	case slices.ContainsFunc(c.Boards, func(b Board) bool { return b.Kubeadm }):
		return "this cluster is kubeadm's, which upgrades it itself. Next: `sudo kubeadm upgrade plan` on the master names the version, " +
			"and `sudo kubeadm config images pull --kubernetes-version VERSION` on each standby gets it; docs/kubeadm.md has the rest"
	case now == "":
		return "no master with k3s answers: `relevo status` shows whether there is one"
	case version == "":
	case newer >= 0:
		return fmt.Sprintf("%s has %s, and %s is older: Kubernetes cannot go back, since the older one may not read what the newer has stored; restore a backup from before instead", c.Boards[newer].Node, c.Boards[newer].K3s, version)
	case versionNumbers(version)[0] > versionNumbers(oldest)[0]+1:
		return fmt.Sprintf("from %s to %s would skip a minor version, which Kubernetes does not allow: type `sudo relevo upgrade k3s v1.%d` first", oldest, version, versionNumbers(oldest)[0]+1)
	case version != now && len(c.withRole(api.RoleStandby)) == 0:
		return "the new version is tried on a standby and begins there, and there is none: `sudo relevo deploy k3s` adds one"
	}
	return ""
}

// Upgrade plans the way to a release of k3s, or what is left of it. No kubelet may be newer than its API server, so agents
// restart only when the new server runs. why is the reason if the release was not found.
func Upgrade(c Cluster, spec api.UpdateSpec, source api.K3sSource, to deployplan.Release, why string) api.Job {
	j, boards := c.newJob(api.VerbUpgrade, "")
	why = cmp.Or(c.upgradeObstacle(to.Version), why)
	if why != "" {
		j.Obstacles = append(j.Obstacles, why)
		return j.Seal()
	}
	begun := slices.ContainsFunc(boards, func(b Board) bool { return b.Upgrading || b.K3s != "" && b.K3s != c.MasterVersion() })
	if i := slices.IndexFunc(boards, func(b Board) bool { return b.Unfinished }); i >= 0 && !begun {
		j.Obstacles = append(j.Obstacles, "an update has stopped on "+boards[i].Node+": `sudo relevo update --apply` finishes that first")
		return j.Seal()
	}
	j.Version = to.Version
	args := func(b Board) Args { return Args{Name: b.Name, Version: to.Version} }
	boards = slices.DeleteFunc(boards, func(b Board) bool { return b.K3s == "" || b.K3s == to.Version && !b.Unfinished })
	moves := c.MasterVersion() != to.Version
	if len(boards) == 0 {
		return j.Seal()
	}
	if moves && !spec.NoBackup {
		j.Add(c.Here, Args{}, Backup)
		if !slices.ContainsFunc(c.Boards, func(b Board) bool { return b.BacksUp }) {
			j.Obstacles = append(j.Obstacles, "a backup is the only way back, and no host has a folder for one: `sudo relevo backup FOLDER --nightly` sets it; "+
				"after a backup by hand, or to do without one, add --no-backup")
		}
	}
	if arches := c.Arches(to.Version); len(arches) > 0 {
		j.From = to.From
		j.Add(c.Here, deployplan.Args{Version: to.Version, Source: source, Arches: arches}, deployplan.Download)
		for _, arch := range to.NoImages {
			j.Warnings = append(j.Warnings, "the release has no images for "+string(arch)+" there, so these hosts pull them from the internet")
		}
	}
	j.Next()
	for _, b := range boards {
		if b.K3s != to.Version {
			j.Add(b.Node, deployplan.Args{Version: to.Version, Giver: c.Here}, deployplan.Fetch)
		}
	}
	if moves {
		// One that has the new version already goes first.
		standbys := slices.SortedStableFunc(slices.Values(c.withRole(api.RoleStandby)), func(a, b Board) int { return compareVersions(b.K3s, a.K3s) })
		for i, b := range standbys {
			j.Next()
			j.Add(b.Node, args(b), Replace)
			if i == 0 && !spec.NoRehearsal {
				j.Add(b.Node, args(b), Rehearse)
			}
		}
		j.Next()
		j.Add(standbys[0].Node, args(standbys[0]), deployplan.Switchover)
		if !slices.ContainsFunc(boards, func(b Board) bool { return b.Node == standbys[0].Node }) {
			boards = append(boards, standbys[0])
		}
	}
	slices.Reverse(boards) // the old master first: until it has the new program it cannot take over
	for _, b := range boards {
		j.Next()
		j.Add(b.Node, args(b), Replace, Restart, deployplan.Node, Check)
	}
	j.Next()
	for _, b := range j.Boards {
		if b.Node == c.Here || slices.ContainsFunc(boards, func(o Board) bool { return o.Node == b.Node }) {
			j.Add(b.Node, Args{}, deployplan.Finish)
		}
	}
	return j.Seal()
}
