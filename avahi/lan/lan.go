// Package lan finds out which network interfaces of this host lead to a LAN. The others belong to
// containers, virtual machines and tunnels: no other host is there.
//
// It reads from the kernel (netlink) and changes nothing.
package lan

import (
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
)

// Links returns all interfaces of this host, and those of them that lead to a LAN, in the order
// of the kernel.
func Links() (all, leading []netlink.Link, err error) {
	all, err = retryDump(netlink.LinkList)
	return all, Leading(all), err
}

// Addresses returns the IPv4 addresses of this host in the order of the kernel.
func Addresses() ([]netlink.Addr, error) {
	return retryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V4) })
}

// Leading returns the interfaces that lead to a LAN. all must hold every interface of the host.
func Leading(all []netlink.Link) (leading []netlink.Link) {
	for _, l := range all {
		if leadsToLAN(all, l, maxDepth) {
			leading = append(leading, l)
		}
	}
	return leading
}

// Connected reports whether the cable is in, or the Wi-Fi joined.
func Connected(l netlink.Link) bool {
	return l.Attrs().Flags&(net.FlagUp|net.FlagRunning) == net.FlagUp|net.FlagRunning
}

// Unplugged returns the names of the interfaces that lead to a LAN if none of them is connected, and otherwise nil.
func Unplugged() []string {
	_, leading, err := Links()
	if err != nil {
		return nil
	}
	return unplugged(leading)
}

// unplugged returns the names of the interfaces in leading, or nil if any of them is connected.
func unplugged(leading []netlink.Link) (names []string) {
	for _, l := range leading {
		if Connected(l) {
			return nil
		}
		names = append(names, l.Attrs().Name)
	}
	return names
}

// maxDepth limits how deeply interfaces are stacked, as a VLAN on a bridge is. The kernel allows as many.
const maxDepth = 8

// foreignKinds are the kinds of interfaces that never lead to a LAN, as the kernel calls them. Tun is
// also the kind of a tap, which leads into a virtual machine.
var foreignKinds = []string{
	"dummy", "erspan", "geneve", "gre", "gretap", "ifb", "ip6gre", "ip6gretap", "ip6tnl", "ipip", "netkit",
	"nlmon", "ppp", "sit", "tun", "tuntap", "vcan", "vti", "vti6", "vxlan", "wireguard", "xfrm",
}

// containerVethPrefixes lists the name prefixes of the host's ends of veth pairs into containers: docker, podman, CNI
// and LXC; systemd-nspawn; Calico; Cilium. Only the name identifies them: inside a container the LAN
// interface is a veth, too.
var containerVethPrefixes = []string{"veth", "ve-", "vb-", "cali", "lxc", "cilium_"}

// leadsToLAN reports whether link leads to a LAN. It follows bridges and VLANs through at most depth of the interfaces in all.
func leadsToLAN(all []netlink.Link, link netlink.Link, depth int) bool {
	attrs := link.Attrs()
	if depth == 0 || attrs.Flags&(net.FlagLoopback|net.FlagPointToPoint) != 0 {
		return false
	}
	switch kind := link.Type(); kind {
	case "bridge":
		// The bridges of docker, podman, CNI and libvirt have only containers and virtual machines.
		return slices.ContainsFunc(all, func(port netlink.Link) bool {
			return port.Attrs().MasterIndex == attrs.Index && leadsToLAN(all, port, depth-1)
		})
	case "veth":
		return !slices.ContainsFunc(containerVethPrefixes, func(p string) bool { return strings.HasPrefix(attrs.Name, p) })
	case "vlan", "macvlan", "macvtap", "ipvlan":
		parent := slices.IndexFunc(all, func(o netlink.Link) bool { return o.Attrs().Index == attrs.ParentIndex })
		// In a container the parent is in another network namespace, and its index may be that of another interface here.
		return attrs.NetNsID >= 0 || parent < 0 || leadsToLAN(all, all[parent], depth-1)
	default:
		return !slices.Contains(foreignKinds, kind)
	}
}

// retryDump repeats a netlink dump that a concurrent change has interrupted. On a host that starts many pods
// that is not rare.
func retryDump[T any](dump func() (T, error)) (T, error) {
	const tries = 5
	for n := 1; ; n++ {
		answer, err := dump()
		if !errors.Is(err, netlink.ErrDumpInterrupted) || n == tries {
			return answer, err
		}
	}
}
