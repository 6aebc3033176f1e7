package lan

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
)

// Network holds the interfaces, addresses and routes of this host, as the kernel reports them.
type Network struct {
	Links, Leading []netlink.Link // all, and those that lead to a LAN
	Addrs          []netlink.Addr
	Defaults       []netlink.Route // the default routes, the best first
}

// Look reads this host's interfaces, IPv4 addresses and default routes from the kernel.
func Look() (n Network, err error) {
	if n.Links, n.Leading, err = Links(); err == nil {
		n.Addrs, err = Addresses()
	}
	if err != nil {
		return n, fmt.Errorf("look at the interfaces of this host: %w", err)
	}
	routes, _ := netlink.RouteList(nil, netlink.FAMILY_V4) // without any the first interface is taken
	for _, r := range routes {
		isDefault := r.Dst == nil || (r.Dst.IP.IsUnspecified() && r.Dst.Mask.String() == "00000000")
		if isDefault {
			n.Defaults = append(n.Defaults, r)
		}
	}
	return n, nil
}

var (
	// ErrNoAddress means that this host has no address yet at which others could reach it.
	ErrNoAddress = errors.New("no IPv4 address yet: check its cable and the DHCP server")
	// ErrOwnAddress means that this host's only address is the one that is configured as the virtual IP.
	ErrOwnAddress = errors.New("it is this host's own address")
)

// Own returns the interface and the address at which the other hosts reach this one. It takes the interface called name;
// without a name, the best that leads to a LAN. A tunnel counts only on a host that has no address in a LAN, and a
// link-local address if there is no other: so hosts on a switch without DHCP find each other. The virtual IP never counts.
func (n Network) Own(name string, vip netip.Addr) (string, netip.Addr, error) {
	err := ErrNoAddress
	candidates := n.candidates(name)
	for _, linkLocal := range []bool{false, true} {
		for _, link := range candidates {
			if errors.Is(err, ErrOwnAddress) && !slices.Contains(n.Leading, link) {
				continue // a tunnel would hide the mistake
			}
			for _, prefix := range n.OwnOf(link) {
				switch addr := prefix.Addr(); {
				case addr == vip && !prefix.IsSingleIP(): // relevo adds the virtual IP as a /32, so this is the host's ordinary address
					err = ErrOwnAddress
				case addr != vip && !addr.IsLoopback() && addr.IsLinkLocalUnicast() == linkLocal:
					return link.Attrs().Name, addr, nil
				}
			}
		}
	}
	switch {
	case errors.Is(err, ErrOwnAddress):
		err = fmt.Errorf("candidate.vip.address: %s: %w; correct it on all candidates: the virtual IP is one that no host has", vip, err)
	case name != "":
		err = fmt.Errorf("interface %s has %w", name, err)
	default:
		err = fmt.Errorf("this host has %w", err)
	}
	return "", netip.Addr{}, err
}

// candidates returns the interfaces that may have this host's address, the best first: in a LAN and connected, and among
// equals by their default routes.
func (n Network) candidates(name string) (links []netlink.Link) {
	if name != "" {
		return slices.DeleteFunc(slices.Clone(n.Links), func(l netlink.Link) bool { return l.Attrs().Name != name })
	}
	for _, r := range n.Defaults {
		if i := slices.IndexFunc(n.Links, func(l netlink.Link) bool { return l.Attrs().Index == r.LinkIndex }); i >= 0 {
			links = append(links, n.Links[i])
		}
	}
	for _, l := range n.Leading {
		if l.Attrs().Flags&net.FlagUp != 0 {
			links = append(links, l)
		}
	}
	rank := func(l netlink.Link) int {
		switch {
		case !slices.Contains(n.Leading, l):
			return 2
		case !Connected(l):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(links, func(a, b netlink.Link) int { return rank(a) - rank(b) })
	return links
}

// Of returns the addresses of an interface, each with the length of its network.
func (n Network) Of(l netlink.Link) (prefixes []netip.Prefix) {
	for _, addr := range n.Addrs {
		bits, _ := addr.Mask.Size()
		if ip, ok := netip.AddrFromSlice(addr.IP.To4()); ok && addr.LinkIndex == l.Attrs().Index {
			prefixes = append(prefixes, netip.PrefixFrom(ip, bits))
		}
	}
	return prefixes
}

// OwnOf returns the addresses of an interface, without the floating ones (see [WithoutFloating]).
func (n Network) OwnOf(l netlink.Link) []netip.Prefix { return WithoutFloating(n.Of(l)) }

// WithoutFloating drops the /32 addresses from those of an interface, unless it has no others. Such addresses move
// between hosts: kube-vip, keepalived and relevo add their virtual IPs in that form.
func WithoutFloating(all []netip.Prefix) []netip.Prefix {
	if own := slices.DeleteFunc(slices.Clone(all), netip.Prefix.IsSingleIP); len(own) > 0 {
		return own
	}
	return all
}

// AwaitsAddress reports whether a connected interface in a LAN has no address yet. It may be the better one.
func (n Network) AwaitsAddress() bool {
	return slices.ContainsFunc(n.Leading, func(l netlink.Link) bool {
		isPort := l.Attrs().MasterIndex != 0 // of a bridge or a bond, which has the address
		return Connected(l) && !isPort && len(n.Of(l)) == 0
	})
}

// OnlyIPv6 reports whether this host is in a network by IPv6, and in none by IPv4.
func (n Network) OnlyIPv6() bool {
	if _, _, err := n.Own("", netip.Addr{}); err == nil {
		return false
	}
	all, _ := netlink.AddrList(nil, netlink.FAMILY_V6)
	return slices.ContainsFunc(all, func(a netlink.Addr) bool { return a.IP.IsGlobalUnicast() })
}
