package plan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
)

// What k3s asks for, less the part that firmware and kernel take of a Pi's memory.
const (
	largeMemory  = 1500 << 20 // 2 GB
	serverMemory = 700 << 20  // 1 GB
	workerMemory = 350 << 20  // 512 MB
	// neededDisk is for the program, its unpacked parts and the images, each packed and unpacked.
	neededDisk = 2000e6
)

// whyNoNode returns why a board cannot run k3s at all; "" = it can. One that is a node already is not asked again.
func (b *Board) whyNoNode() string {
	switch {
	case b.Absent != "":
		return b.Absent
	case b.Other != "":
		return "it has " + b.Other + ", which is left alone"
	case b.Marker != nil && b.Marker.Undoing:
		return "it is half taken back: `sudo relevo deploy undo " + b.Node + "` finishes that"
	case b.CA != "" && !b.hasNoK3s() && b.Version != "":
		return ""
	case b.Machine == "armv6l":
		return "its processor is an ARMv6, for which there is no k3s"
	case release.ArchOf(b.Machine) == "":
		return "there is no k3s for its processor, " + b.Machine
	case b.Memory < workerMemory:
		return fmt.Sprintf("it has %s of memory, and k3s needs 512 MB", nominalMemory(b.Memory))
	case b.Volatile != "":
		return b.Volatile
	case b.Free < neededDisk && b.Version == "":
		return fmt.Sprintf("%d MB are free for %s, and k3s needs %d: make room there", b.Free/1e6, b.DataDir, int(neededDisk/1e6))
	case b.Cgroup == CgroupV1:
		return "it has cgroup v1, which Kubernetes refuses: boot it with systemd.unified_cgroup_hierarchy=1"
	case b.Cgroup == CgroupMissing:
		return "its kernel has no memory cgroup, and there is no cmdline.txt: boot it with cgroup_enable=memory"
	case !b.Route:
		return "it has no default route, without which k3s does not start: add one, even to a router that does not exist"
	case b.Early || b.Ahead != 0:
		off := "shows a day before this relevo was built"
		if !b.Early {
			off = fmt.Sprintf("differs by %v from the others", b.Ahead.Abs().Round(time.Minute))
		}
		return "its clock " + off + ", so certificates would not hold: set it with `sudo timedatectl`"
	}
	for _, port := range b.Ports {
		if port > 6443 && port != DefaultVXLANPort && b.hasNoK3s() {
			return describeTakenPort(port)
		}
	}
	return ""
}

// vxlanConflict returns why a board that gets k3s could not use the port of VXLAN that master chooses; "" = it could.
func (b *Board) vxlanConflict(master *Board) string {
	port := cmp.Or(master.VXLANPort, DefaultVXLANPort)
	if b.hasNoK3s() && (slices.Contains(b.UDPPorts, port) || port == DefaultVXLANPort && slices.Contains(b.Ports, port)) {
		return describeTakenPort(port)
	}
	return ""
}

func describeTakenPort(port int) string {
	return fmt.Sprintf("another program has port %d, which k3s needs: `sudo ss -tulpn` there names it", port)
}

// whyNoServer returns why a board that can be a node cannot run the server, too. master and vip may be unknown.
func (b *Board) whyNoServer(master *Board, vip netip.Addr) string {
	switch {
	case b.Memory < serverMemory:
		return fmt.Sprintf("it has %s of memory, and a server needs 1 GB", nominalMemory(b.Memory))
	case b.whyDeclinesCandidacy() != "":
		return b.whyDeclinesCandidacy()
	case b.NoServer != "":
		return b.NoServer
	case slices.Contains(b.Ports, 6443) && !b.Server:
		return describeTakenPort(6443)
	case master == nil || master == b:
		return ""
	case !b.inNetworkOf(master, vip):
		return "it is in another network than " + master.Node + ", so it could not take the virtual IP"
	case b.Version != "" && master.Version != "" && b.Version != master.Version:
		return fmt.Sprintf("it has k3s %s, and %s has %s: docs/k3s.md tells how to upgrade", b.Version, master.Node, master.Version)
	case b.DataDir != master.DataDir && (!b.hasNoK3s() || b.DataDir != defaultDataDir):
		return fmt.Sprintf("its k3s keeps its data in %s, and that of %s in %s", b.DataDir, master.Node, master.DataDir)
	}
	return ""
}

const defaultDataDir = "/var/lib/rancher/k3s"

func (b *Board) inNetworkOf(master *Board, vip netip.Addr) bool {
	if !vip.IsValid() && len(master.Networks) > 0 {
		vip = master.Networks[0].Addr()
	}
	return slices.ContainsFunc(b.Networks, func(p netip.Prefix) bool { return p.Contains(vip) })
}

// foreignCluster returns what a board has of a cluster other than the master's; "" = nothing. master nil = of any cluster.
func (b *Board) foreignCluster(master *Board, vip netip.Addr) string {
	const left = ", which is left alone"
	atMaster := func() bool {
		a, err := netip.ParseAddr(b.Joins)
		return err == nil && master != nil && (a == vip || slices.ContainsFunc(master.Networks, func(p netip.Prefix) bool { return p.Addr() == a }))
	}
	switch {
	case b.Server && !b.Candidate:
		return "it has a k3s server with data of its own" + left + `: docs/k3s.md, "A host with a server of its own", tells how to put that away`
	case b.CA != "" && (master == nil || b.CA != master.CA) && b.hasNoK3s():
		return "it has what a k3s of another cluster left in " + b.DataDir + ": move that folder away"
	case b.CA != "" && (master == nil || b.CA != master.CA), b.CA == "" && b.Joins != "" && !b.Marker.Half() && !atMaster():
		return "it is an agent of another k3s cluster" + left + ": `sudo k3s-agent-uninstall.sh` there removes that, with its volumes"
	}
	return ""
}

// warnings lists what a person should know of a board that gets k3s, or the role of a server.
func (b *Board) warnings(server bool) (out []string) {
	if server && b.Memory < largeMemory {
		out = append(out, fmt.Sprintf("it has %s of memory, and k3s asks for 2 GB for a server: run little else on it", nominalMemory(b.Memory)))
	}
	if server && b.Wireless {
		out = append(out, "it is on Wi-Fi, which slows the API down: use a cable")
	}
	if b.Cgroup == CgroupOff {
		out = append(out, "it restarts, since k3s needs the memory cgroup; the old cmdline.txt is kept")
	}
	for _, port := range b.Ports {
		if port < 1024 && b.hasNoK3s() {
			out = append(out, fmt.Sprintf("k3s's Traefik takes port %d from the program that has it, unless the master's config.yaml has `disable: [traefik]`", port))
		}
	}
	return out
}

// nominalMemory names a size as the board was sold.
func nominalMemory(bytes int64) string {
	sold := int64(64 << 20)
	for sold < bytes {
		sold *= 2
	}
	switch {
	case sold < 1<<30:
		return fmt.Sprintf("%d MB", sold>>20)
	case bytes < sold/10*7: // no power of two
		return fmt.Sprintf("%.1f GB", float64(bytes)/(1<<30))
	}
	return fmt.Sprintf("%d GB", sold>>30)
}

func compareAsServer(a, b *Board) int {
	rank := func(b *Board) []int64 {
		is := func(yes bool) int64 {
			if yes {
				return 1
			}
			return 0
		}
		return []int64{is(b.Memory >= largeMemory), is(!b.Wireless), is(release.ArchOf(b.Machine) != "arm"), (b.Memory + 1<<29) >> 30}
	}
	return slices.Compare(rank(b), rank(a))
}
