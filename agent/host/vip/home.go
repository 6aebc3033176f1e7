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

// view holds what the kernel tells of the interfaces and addresses of this host. All that is decided
// from it is decided here, without a look at anything else.
type view struct {
	links   []netlink.Link // all
	leading []netlink.Link // those that lead to a LAN
	addrs   []netlink.Addr // IPv4, in the kernel's order
}

func (a *Address) look() (v view, err error) {
	if v.links, v.leading, err = lan.Links(); err == nil {
		v.addrs, err = lan.Addresses()
	}
	if err != nil {
		return view{}, fmt.Errorf("virtual IP %v: read the interfaces and addresses of this host: %w", a.IP(), err)
	}
	return v, nil
}

// desiredInterface says which interface the address should have, by name.
type desiredInterface struct {
	named string // by the configuration, for the address; "" = the one whose network contains it
	usual string // the one that the agent uses; preferred among several
	last  string // the one that it had last
	sure  bool   // the configuration names usual, so it is right even if its network does not contain the address
}

// home returns the interface at which the LAN should find ip. Unless one is named, its network contains
// ip, and it is connected: a host may have a cable and Wi-Fi, in one network or in two. Without any it is
// the last one: a DHCP client may have taken the host's own address away, and gives it back.
func (v view) home(ip netip.Addr, w desiredInterface) (netlink.Link, error) {
	if w.named != "" {
		if l := v.byName(w.named); l != nil {
			return l, nil
		}
		return nil, fmt.Errorf("virtual IP %v: this host has no interface %s: plug it in, or correct candidate.vip.interface", ip, w.named)
	}
	var best netlink.Link
	bestRank := -1
	for _, l := range v.links {
		name := l.Attrs().Name
		if name != w.usual && !slices.Contains(v.leading, l) || !v.inNetwork(l, ip) {
			continue
		}
		rank := 0
		if lan.Connected(l) {
			rank += 2
		}
		if name == w.usual {
			rank++
		}
		if rank > bestRank {
			best, bestRank = l, rank
		}
	}
	for _, name := range []string{w.last, w.usual} {
		if best == nil {
			best = v.byName(name)
		}
	}
	if best == nil {
		return nil, fmt.Errorf("virtual IP %v: %s", ip, v.outside(ip))
	}
	return best, nil
}

// byName returns an interface; nil = there is none.
func (v view) byName(name string) netlink.Link {
	if i := slices.IndexFunc(v.links, func(l netlink.Link) bool { return l.Attrs().Name == name }); i >= 0 {
		return v.links[i]
	}
	return nil
}

func (v view) byIndex(index int) netlink.Link {
	if i := slices.IndexFunc(v.links, func(l netlink.Link) bool { return l.Attrs().Index == index }); i >= 0 {
		return v.links[i]
	}
	return nil
}

// inNetwork reports whether an address of l other than ip has ip in its network.
func (v view) inNetwork(l netlink.Link, ip netip.Addr) bool {
	return slices.ContainsFunc(v.addrs, func(ad netlink.Addr) bool {
		own, ok := netip.AddrFromSlice(ad.IP.To4())
		bits, _ := ad.Mask.Size()
		return ok && ad.LinkIndex == l.Attrs().Index && own != ip && bits > 0 && bits < normalBits && netip.PrefixFrom(own, bits).Contains(ip)
	})
}

// isOwn reports whether ad is an address that k3s, flannel and the kubelet take for that of the node,
// if it comes first. They take no link-local one. So such a one counts only on a switch without DHCP, where
// ip is link-local, too.
func isOwn(ad netlink.Addr, ip netip.Addr) bool {
	return !ad.IP.Equal(ip.AsSlice()) && (ad.IP.IsGlobalUnicast() || ip.IsLinkLocalUnicast() && ad.IP.IsLinkLocalUnicast())
}

func (v view) hasOwn(index int, ip netip.Addr) bool {
	return slices.ContainsFunc(v.addrs, func(ad netlink.Addr) bool { return ad.LinkIndex == index && isOwn(ad, ip) })
}

// outside says that no network of this host contains ip, and what to do.
func (v view) outside(ip netip.Addr) string {
	var in []string
	for _, ad := range v.addrs {
		l := v.byIndex(ad.LinkIndex)
		if l != nil && slices.Contains(v.leading, l) && !ad.IP.Equal(ip.AsSlice()) {
			in = append(in, (&net.IPNet{IP: ad.IP.Mask(ad.Mask), Mask: ad.Mask}).String()+" on "+l.Attrs().Name)
		}
	}
	if len(in) == 0 {
		return "this host is in no network yet: is the cable in, does DHCP answer?"
	}
	return "it is in no network of this host, which is in " + strings.Join(in, " and ") + ": run `sudo relevo vip set ADDRESS`, or name its interface in candidate.vip.interface"
}

// otherNetwork returns the network of a connected interface if that lacks ip, as behind a new router.
func (v view) otherNetwork(ip netip.Addr, l netlink.Link) netip.Prefix {
	i := slices.IndexFunc(v.addrs, func(ad netlink.Addr) bool { return ad.LinkIndex == l.Attrs().Index && isOwn(ad, ip) })
	if i < 0 || !lan.Connected(l) || v.inNetwork(l, ip) {
		return netip.Prefix{}
	}
	own, _ := netip.AddrFromSlice(v.addrs[i].IP.To4())
	bits, _ := v.addrs[i].Mask.Size()
	return netip.PrefixFrom(own, bits).Masked()
}

// unreachable returns why the LAN cannot reach ip at l, which home has chosen; "" = it can.
func (v view) unreachable(ip netip.Addr, l netlink.Link, w desiredInterface) string {
	name := l.Attrs().Name
	switch {
	case !lan.Connected(l):
		return name + " is not connected"
	case w.named != "":
		return "" // it may have this address alone
	case !v.hasOwn(l.Attrs().Index, ip):
		return name + " has no address of its own: does DHCP answer?"
	case !w.sure && !v.inNetwork(l, ip):
		return v.outside(ip)
	}
	return ""
}
