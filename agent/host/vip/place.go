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

	"relevo.dev/relevo/agent/util/wait"
)

// The order of the addresses on an interface.
//
// k3s, flannel and the kubelet take one of the interface's addresses as the node's address. The kubelet and k3s do so
// if no node-ip is given, and flannel even if one is. If they took the virtual IP, other nodes would send this node's
// packets to the next master.
//
// They take the first address (ChooseHostInterface in k8s.io/apimachinery). Since 0.28, flannel prefers permanent
// addresses to those from DHCP, and skips deprecated ones (GetInterfaceIP4Addrs). So the virtual IP is
//
//   - placed behind the host's own address;
//   - parked on loopback while its interface has no other address: programs on this host still reach the API there, and
//     nobody else could anyway. But if an interface has a link-local address, as dhcpcd assigns without DHCP, the kubelet
//     and k3s would look on loopback, so the virtual IP is then removed altogether;
//   - marked as deprecated, which has no effect in IPv4: Linux answers for the address as before;
//   - given a /32 prefix, which no other address shares. The second of two addresses in one network would be a secondary of
//     the first, and would disappear with it;
//   - given global scope, because Linux puts narrower scopes first.
//
// Linux puts a new address behind those that are there, except for secondary ones
// (__inet_insert_ifa). So the order is checked at once whenever an address changes:
//
//   - dhcpcd and systemd-networkd add the address of a changed lease, and then remove the old
//     one. NetworkManager removes first.
//   - All of them remove the address when the lease has run out, or the cable was pulled, and
//     may add one much later.
//   - dhclient and ifdown remove all addresses of the interface.
//   - A DHCP renewal only extends the address's lifetime, and keeps its position.

const (
	// vipPrefixBits is the prefix length with which relevo adds the virtual IP.
	vipPrefixBits = 32
	// legacyPrefixBits is the prefix length that relevo up to 0.9 used while it moved the address. An interrupted move may
	// have left the address on an interface with that length. Anything shorter was added by another program.
	legacyPrefixBits = 31
	loopbackIndex    = 1 // the index of lo in every network namespace
	noInterface      = 0 // the index of no interface
)

// addrChange adds the virtual IP to an interface, or removes it from there.
type addrChange struct {
	add   bool // false = remove
	index int  // of the interface
	bits  int  // the prefix length
}

// addTo returns the change that adds the virtual IP to the interface with that index. If the interface has the address
// already, the change only sets its lifetime.
func addTo(index int) addrChange { return addrChange{add: true, index: index, bits: vipPrefixBits} }

// removeFrom returns the change that removes the virtual IP, which has that prefix length, from an interface.
func removeFrom(index, bits int) addrChange { return addrChange{add: false, index: index, bits: bits} }

// parkingIndex returns where to keep the virtual IP while its interface has no other address, since Kubernetes would
// take it for the node's IP there. That is loopback. But if the host has a link-local address, the kubelet would look
// on loopback, too, so the result is then noInterface, which removes the virtual IP.
func (snap snapshot) parkingIndex(virtualIP netip.Addr) (index int) {
	if !virtualIP.IsLinkLocalUnicast() && slices.ContainsFunc(snap.addrs, func(addr netlink.Addr) bool { return addr.IP.IsLinkLocalUnicast() }) {
		return noInterface
	}
	return loopbackIndex
}

// planChanges returns the changes that put the virtual IP in its place: on the interface with the index home, marked as
// deprecated, and behind the host's own address, so that Kubernetes does not take it for the node's IP. If home has no
// other address, its place is that of parkingIndex. It returns none if virtualIP is in place already, or if another
// program has added it.
//
// To get behind the host's own address, virtualIP has to be removed and added again. Meanwhile it is on loopback, so
// the host has it at every moment and loses no packet. If the changes are interrupted, the next call returns the rest.
func (snap snapshot) planChanges(virtualIP netip.Addr, home int) (changes []addrChange) {
	if !snap.hasNodeAddress(home, virtualIP) {
		home = snap.parkingIndex(virtualIP)
	}
	var removals []addrChange // one for each occurrence of virtualIP
	inPlace := false
	for i, addr := range snap.addrs {
		if !addr.IP.Equal(virtualIP.AsSlice()) {
			continue
		}
		bits, _ := addr.Mask.Size()
		if bits < legacyPrefixBits {
			return nil // another program has added it; see findAddedByOthers
		}
		removals = append(removals, removeFrom(addr.LinkIndex, bits))
		beforeNodeAddress := slices.ContainsFunc(snap.addrs[i:], func(later netlink.Addr) bool {
			return later.LinkIndex == addr.LinkIndex && couldBeNodeIP(later, virtualIP) && later.Flags&unix.IFA_F_SECONDARY == 0
		})
		inPlace = addr.LinkIndex == home && bits == vipPrefixBits && !beforeNodeAddress && addr.Flags&unix.IFA_F_DEPRECATED != 0
	}
	switch {
	case inPlace && len(removals) == 1:
		return nil
	case home == noInterface:
		return removals
	case len(removals) == 0:
		return []addrChange{addTo(home)}
	}
	removeFromLoopback := removeFrom(loopbackIndex, vipPrefixBits)
	if !slices.Contains(removals, removeFromLoopback) {
		changes = append(changes, addTo(loopbackIndex))
	}
	changes = append(changes, slices.DeleteFunc(removals, func(s addrChange) bool { return s == removeFromLoopback })...)
	if home != loopbackIndex {
		changes = append(changes, addTo(home), removeFromLoopback)
	}
	return changes
}

// findAddedByOthers returns the interface on which another program has put the virtual IP, or nil. It recognises that
// by a prefix shorter than any that relevo uses. isFirst reports whether virtualIP precedes all of the host's own
// addresses there. Such an address is left alone: the host's own address may be its secondary, and would disappear with
// it.
func (snap snapshot) findAddedByOthers(virtualIP netip.Addr) (link netlink.Link, isFirst bool) {
	for i, addr := range snap.addrs {
		if bits, _ := addr.Mask.Size(); !addr.IP.Equal(virtualIP.AsSlice()) || bits >= legacyPrefixBits {
			continue
		}
		isOwnOnLink := func(other netlink.Addr) bool {
			return other.LinkIndex == addr.LinkIndex && couldBeNodeIP(other, virtualIP)
		}
		return snap.byIndex(addr.LinkIndex), !slices.ContainsFunc(snap.addrs[:i], isOwnOnLink) && slices.ContainsFunc(snap.addrs[i:], isOwnOnLink)
	}
	return nil, false
}

// linkWith returns the interface that has virtualIP, or nil.
func (snap snapshot) linkWith(virtualIP netip.Addr) netlink.Link {
	if i := slices.IndexFunc(snap.addrs, func(addr netlink.Addr) bool { return addr.IP.Equal(virtualIP.AsSlice()) }); i >= 0 {
		return snap.byIndex(snap.addrs[i].LinkIndex)
	}
	return nil
}

// permanent is the lifetime of an address that the kernel never removes.
const permanent uint32 = math.MaxUint32

// place applies changes that were planned from snap. If they bring the address to this host, it has the stale flows
// deleted. The caller holds mu.
func (a *Address) place(snap snapshot, changes []addrChange, lifetime uint32) error {
	if err := a.applyChanges(changes, lifetime); err != nil {
		return err
	}
	a.placed = true
	if len(changes) > 0 && snap.linkWith(a.IP()) == nil {
		wait.Wake(a.cameOrLeft)
	}
	return nil
}

// applyChanges applies changes in order, and stops at the first error. An address that it adds lasts for lifetime
// seconds.
func (a *Address) applyChanges(changes []addrChange, lifetime uint32) error {
	for _, change := range changes {
		if err := a.applyChange(change, lifetime); err != nil {
			return err
		}
	}
	return nil
}

// applyChange adds or removes the address. It adds no route, since that could change the source address that this host
// uses. Adding an address that exists only updates its lifetime, and keeps its position. Removing a missing address is
// no error.
func (a *Address) applyChange(change addrChange, lifetime uint32) error {
	if !change.add {
		err := netlink.AddrDel(&netlink.Device{Index: change.index}, &netlink.Addr{IPNet: &net.IPNet{IP: a.IP().AsSlice(), Mask: net.CIDRMask(change.bits, 32)}})
		if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("remove the virtual IP %v from %s: %w", a.IP(), interfaceName(change.index), err)
		}
		return nil
	}
	msg := nl.NewIfAddrmsg(unix.AF_INET)
	msg.Index = uint32(change.index)
	msg.Prefixlen = uint8(change.bits)
	life := nl.IfaCacheInfo{Valid: lifetime} // a preferred lifetime of 0 marks it as deprecated
	// netlink.AddrAdd cannot be used: its lifetimes are of type int, and permanent does not fit into that on ARMv6.
	req := nl.NewNetlinkRequest(unix.RTM_NEWADDR, unix.NLM_F_CREATE|unix.NLM_F_REPLACE|unix.NLM_F_ACK)
	req.AddData(msg)
	req.AddData(nl.NewRtAttr(unix.IFA_LOCAL, a.IP().AsSlice()))
	req.AddData(nl.NewRtAttr(unix.IFA_ADDRESS, a.IP().AsSlice()))
	req.AddData(nl.NewRtAttr(unix.IFA_FLAGS, nl.Uint32Attr(unix.IFA_F_NOPREFIXROUTE)))
	req.AddData(nl.NewRtAttr(unix.IFA_CACHEINFO, life.Serialize()))
	if _, err := req.Execute(unix.NETLINK_ROUTE, 0); err != nil {
		return fmt.Errorf("add the virtual IP %v to %s: %w", a.IP(), interfaceName(change.index), err)
	}
	return nil
}

// interfaceName returns the name of an interface, for a message.
func interfaceName(index int) string {
	if i, err := net.InterfaceByIndex(index); err == nil {
		return i.Name
	}
	return fmt.Sprintf("interface %d", index)
}
