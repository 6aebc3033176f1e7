package vip

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/avahi/lan"
)

// snapshot holds this host's interfaces and addresses, as the kernel listed them at one moment. Its methods make all
// decisions about where the virtual IP belongs, and ask the kernel nothing more.
type snapshot struct {
	links    []netlink.Link // all interfaces
	lanLinks []netlink.Link // those that lead to a LAN
	addrs    []netlink.Addr // IPv4, in the kernel's order
}

// takeSnapshot reads this host's interfaces and IPv4 addresses.
func (a *Address) takeSnapshot() (snap snapshot, err error) {
	if snap.links, snap.lanLinks, err = lan.Links(); err == nil {
		snap.addrs, err = lan.Addresses()
	}
	if err != nil {
		return snapshot{}, fmt.Errorf("virtual IP %v: read the interfaces and addresses of this host: %w", a.IP(), err)
	}
	return snap, nil
}

// desiredInterface has the names from which the interface for the address is chosen.
type desiredInterface struct {
	configured      string // candidate.vip.interface; "" = choose the interface whose network contains the address
	usual           string // the agent's own interface, which is preferred if several would do
	last            string // the interface that had the address last
	usualConfigured bool   // the configuration names usual, so it is right even if its network does not contain the address
}

// chooseLink returns the interface on which the LAN should find the virtual IP. That is the configured one, if there is
// one.
//
// Otherwise it is an interface whose network contains virtualIP. A host may have several, such as a cable and Wi-Fi: a
// connected one is preferred, and then the agent's own. If there is none, it is the interface that had virtualIP last,
// or else the agent's own, because a DHCP client may have removed the host's address only for a while.
func (snap snapshot) chooseLink(virtualIP netip.Addr, desired desiredInterface) (netlink.Link, error) {
	if desired.configured != "" {
		if link := snap.byName(desired.configured); link != nil {
			return link, nil
		}
		return nil, fmt.Errorf("virtual IP %v: this host has no interface %s: plug it in, or correct candidate.vip.interface", virtualIP, desired.configured)
	}
	var best netlink.Link
	bestRank := -1
	for _, link := range snap.links {
		name := link.Attrs().Name
		eligible := name == desired.usual || slices.Contains(snap.lanLinks, link)
		if !eligible || !snap.linkNetworkContains(link, virtualIP) {
			continue
		}
		rank := 0
		if lan.Connected(link) {
			rank += 2
		}
		if name == desired.usual {
			rank++
		}
		if rank > bestRank {
			best = link
			bestRank = rank
		}
	}
	for _, name := range []string{desired.last, desired.usual} {
		if best == nil {
			best = snap.byName(name)
		}
	}
	if best == nil {
		return nil, fmt.Errorf("virtual IP %v: %s", virtualIP, snap.describeOutsideNetworks(virtualIP))
	}
	return best, nil
}

// byName returns the interface with that name, or nil.
func (snap snapshot) byName(name string) netlink.Link {
	if i := slices.IndexFunc(snap.links, func(l netlink.Link) bool { return l.Attrs().Name == name }); i >= 0 {
		return snap.links[i]
	}
	return nil
}

// byIndex returns the interface with that index, or nil.
func (snap snapshot) byIndex(index int) netlink.Link {
	if i := slices.IndexFunc(snap.links, func(l netlink.Link) bool { return l.Attrs().Index == index }); i >= 0 {
		return snap.links[i]
	}
	return nil
}

// linkNetworkContains reports whether virtualIP lies in the network of one of link's other addresses. Prefixes of
// length 0 or 32 do not count.
func (snap snapshot) linkNetworkContains(link netlink.Link, virtualIP netip.Addr) bool {
	return slices.ContainsFunc(snap.addrs, func(addr netlink.Addr) bool {
		own, ok := netip.AddrFromSlice(addr.IP.To4())
		bits, _ := addr.Mask.Size()
		return ok && addr.LinkIndex == link.Attrs().Index && own != virtualIP && bits > 0 && bits < 32 && netip.PrefixFrom(own, bits).Contains(virtualIP)
	})
}

// couldBeNodeIP reports whether k3s, flannel and the kubelet would take addr as the node's IP if it were the first
// address of its interface. The virtual IP itself never counts. They take no link-local address, so such an address
// counts only if the virtual IP is link-local too, as on a switch without DHCP.
func couldBeNodeIP(addr netlink.Addr, virtualIP netip.Addr) bool {
	bothLinkLocal := virtualIP.IsLinkLocalUnicast() && addr.IP.IsLinkLocalUnicast()
	return !addr.IP.Equal(virtualIP.AsSlice()) && (addr.IP.IsGlobalUnicast() || bothLinkLocal)
}

// hasNodeAddress reports whether the interface with that index has an address besides the virtual IP that could serve
// as the node's IP.
func (snap snapshot) hasNodeAddress(index int, virtualIP netip.Addr) bool {
	return slices.ContainsFunc(snap.addrs, func(addr netlink.Addr) bool { return addr.LinkIndex == index && couldBeNodeIP(addr, virtualIP) })
}

// describeOutsideNetworks returns the message for a virtual IP that lies in none of this host's networks, with advice.
func (snap snapshot) describeOutsideNetworks(virtualIP netip.Addr) string {
	var networks []string
	for _, addr := range snap.addrs {
		link := snap.byIndex(addr.LinkIndex)
		if link != nil && slices.Contains(snap.lanLinks, link) && !addr.IP.Equal(virtualIP.AsSlice()) {
			networks = append(networks, (&net.IPNet{IP: addr.IP.Mask(addr.Mask), Mask: addr.Mask}).String()+" on "+link.Attrs().Name)
		}
	}
	if len(networks) == 0 {
		return "this host is in no network yet: is the cable in, does DHCP answer?"
	}
	return "it is in no network of this host, which is in " + strings.Join(networks, " and ") + ": run `sudo relevo vip set ADDRESS`, or name its interface in candidate.vip.interface"
}

// mismatchedNetwork returns the network of link if link is connected and its network does not contain virtualIP, as
// after the router was replaced. Otherwise it returns the zero Prefix.
func (snap snapshot) mismatchedNetwork(virtualIP netip.Addr, link netlink.Link) netip.Prefix {
	i := slices.IndexFunc(snap.addrs, func(addr netlink.Addr) bool {
		return addr.LinkIndex == link.Attrs().Index && couldBeNodeIP(addr, virtualIP)
	})
	if i < 0 || !lan.Connected(link) || snap.linkNetworkContains(link, virtualIP) {
		return netip.Prefix{}
	}
	own, _ := netip.AddrFromSlice(snap.addrs[i].IP.To4())
	bits, _ := snap.addrs[i].Mask.Size()
	return netip.PrefixFrom(own, bits).Masked()
}

// whyUnreachable returns why the LAN cannot reach virtualIP on link, which chooseLink has chosen, or "" if it can.
func (snap snapshot) whyUnreachable(virtualIP netip.Addr, link netlink.Link, desired desiredInterface) string {
	name := link.Attrs().Name
	switch {
	case !lan.Connected(link):
		return name + " is not connected"
	case desired.configured != "":
		return "" // a configured interface needs no other address
	case !snap.hasNodeAddress(link.Attrs().Index, virtualIP):
		return name + " has no address of its own: does DHCP answer?"
	case !desired.usualConfigured && !snap.linkNetworkContains(link, virtualIP):
		return snap.describeOutsideNetworks(virtualIP)
	}
	return ""
}
