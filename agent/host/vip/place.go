package vip

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// The order of the addresses on an interface.
//
// k3s, flannel and the kubelet take an address of the interface for the address of the node.
// The kubelet and k3s do so if no node-ip is given, flannel even if it is. If they took the
// virtual IP, other nodes would send this node's packets to the next master.
//
// They take the first address (ChooseHostInterface in k8s.io/apimachinery). Since 0.28 flannel
// prefers permanent addresses to those of DHCP, and skips deprecated ones
// (GetInterfaceIP4Addrs). So the virtual IP is
//
//   - behind the host's own address;
//   - on loopback while the interface has no other address: programs on this host still reach the
//     API there, and nobody else could. But if an interface has a link-local address, as dhcpcd
//     gives it without DHCP, the kubelet and k3s look on loopback, and it is nowhere;
//   - deprecated, which is only a mark for IPv4: Linux answers for the address as before;
//   - with a prefix that no other address has. The second of two addresses in one network is
//     the secondary of the first, and disappears with it;
//   - with global scope, because Linux puts narrower scopes first.
//
// Linux puts a new address behind those that are there, except for secondary ones
// (__inet_insert_ifa). So the order is checked at once whenever an address changes:
//
//   - dhcpcd and systemd-networkd add the address of a changed lease, and then remove the old
//     one. NetworkManager removes first.
//   - All of them remove the address when the lease has run out, or the cable was pulled, and
//     may add one much later.
//   - dhclient and ifdown remove all addresses of the interface.
//   - A renewal only prolongs the address, in its place.

const (
	normalBits = 32
	// Releases up to 0.9 moved the address with this length, and may have been interrupted.
	formerBits = 31
	loopback   = 1 // the index of lo in every network namespace
	nowhere    = 0 // the index of no interface
)

// step adds the address to an interface, or removes it.
type step struct {
	add   bool
	index int
	bits  int
}

// refuge returns where ip waits while its interface has no other address.
func (v view) refuge(ip netip.Addr) (index int) {
	if !ip.IsLinkLocalUnicast() && slices.ContainsFunc(v.addrs, func(ad netlink.Addr) bool { return ad.IP.IsLinkLocalUnicast() }) {
		return nowhere
	}
	return loopback
}

// arrange returns the steps that put ip in its place if home is its interface. Unless it has none, the host
// has it at every moment, once or twice, so no packet is lost. If they are interrupted, the next call returns the rest.
func (v view) arrange(ip netip.Addr, home int) (steps []step) {
	if !v.hasOwn(home, ip) {
		home = v.refuge(ip)
	}
	var at []step // how to remove each
	good := false
	for i, ad := range v.addrs {
		if !ad.IP.Equal(ip.AsSlice()) {
			continue
		}
		bits, _ := ad.Mask.Size()
		if bits < formerBits {
			return nil // of another program: see foreign
		}
		at = append(at, step{false, ad.LinkIndex, bits})
		followed := slices.ContainsFunc(v.addrs[i:], func(o netlink.Addr) bool {
			return o.LinkIndex == ad.LinkIndex && isOwn(o, ip) && o.Flags&unix.IFA_F_SECONDARY == 0
		})
		good = ad.LinkIndex == home && bits == normalBits && !followed && ad.Flags&unix.IFA_F_DEPRECATED != 0
	}
	switch {
	case good && len(at) == 1:
		return nil
	case home == nowhere:
		return at
	case len(at) == 0:
		return []step{{true, home, normalBits}}
	}
	onLoopback := step{false, loopback, normalBits}
	if !slices.Contains(at, onLoopback) {
		steps = append(steps, step{true, loopback, normalBits})
	}
	steps = append(steps, slices.DeleteFunc(at, func(s step) bool { return s == onLoopback })...)
	if home != loopback {
		steps = append(steps, step{true, home, normalBits}, onLoopback)
	}
	return steps
}

// foreign returns the interface on which another program has put ip with the prefix length of its
// network, and reports whether ip is the first address there; nil = none has. It is left alone: the
// host's own address may be its secondary, and go with it.
func (v view) foreign(ip netip.Addr) (l netlink.Link, first bool) {
	for i, ad := range v.addrs {
		if bits, _ := ad.Mask.Size(); !ad.IP.Equal(ip.AsSlice()) || bits >= formerBits {
			continue
		}
		other := func(o netlink.Addr) bool { return o.LinkIndex == ad.LinkIndex && isOwn(o, ip) }
		return v.byIndex(ad.LinkIndex), !slices.ContainsFunc(v.addrs[:i], other) && slices.ContainsFunc(v.addrs[i:], other)
	}
	return nil, false
}

// holder returns the interface that has ip; nil = none has.
func (v view) holder(ip netip.Addr) netlink.Link {
	if i := slices.IndexFunc(v.addrs, func(ad netlink.Addr) bool { return ad.IP.Equal(ip.AsSlice()) }); i >= 0 {
		return v.byIndex(v.addrs[i].LinkIndex)
	}
	return nil
}

// permanent is the lifetime of an address that the kernel never removes.
const permanent uint32 = math.MaxUint32

// carryOut changes the addresses of this host. Those that it adds last for lifetime, in seconds.
func (a *Address) carryOut(steps []step, lifetime uint32) error {
	for _, s := range steps {
		if err := a.change(s, lifetime); err != nil {
			return err
		}
	}
	return nil
}

// change carries out a step. It adds no route, which could change the source address that this host uses.
// An address that is there already gets the lifetime, and keeps its place.
func (a *Address) change(s step, lifetime uint32) error {
	if !s.add {
		err := netlink.AddrDel(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: s.index}}, &netlink.Addr{IPNet: &net.IPNet{IP: a.IP().AsSlice(), Mask: net.CIDRMask(s.bits, 32)}})
		if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("remove the virtual IP %v from %s: %w", a.IP(), nameOf(s.index), err)
		}
		return nil
	}
	msg := nl.NewIfAddrmsg(unix.AF_INET)
	msg.Index, msg.Prefixlen = uint32(s.index), uint8(s.bits)
	life := nl.IfaCacheInfo{IfaCacheinfo: unix.IfaCacheinfo{Valid: lifetime}} // preferred for 0 s: deprecated
	// netlink.AddrAdd has lifetimes of type int, and for ever is too large for that on ARMv6.
	req := nl.NewNetlinkRequest(unix.RTM_NEWADDR, unix.NLM_F_CREATE|unix.NLM_F_REPLACE|unix.NLM_F_ACK)
	req.AddData(msg)
	req.AddData(nl.NewRtAttr(unix.IFA_LOCAL, a.IP().AsSlice()))
	req.AddData(nl.NewRtAttr(unix.IFA_ADDRESS, a.IP().AsSlice()))
	req.AddData(nl.NewRtAttr(unix.IFA_FLAGS, nl.Uint32Attr(unix.IFA_F_NOPREFIXROUTE)))
	req.AddData(nl.NewRtAttr(unix.IFA_CACHEINFO, life.Serialize()))
	if _, err := req.Execute(unix.NETLINK_ROUTE, 0); err != nil {
		return fmt.Errorf("add the virtual IP %v to %s: %w", a.IP(), nameOf(s.index), err)
	}
	return nil
}

// nameOf returns the name of an interface, for a message.
func nameOf(index int) string {
	if i, err := net.InterfaceByIndex(index); err == nil {
		return i.Name
	}
	return fmt.Sprintf("interface %d", index)
}
