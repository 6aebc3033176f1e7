package avahi

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"sort"
	"strings"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/avahi/lan"
)

// realInterfaces returns the interfaces that may lead to a LAN. Elsewhere nobody listens, and an
// answer there would make an avahi-daemon on the same host believe in a second host with its name.
func realInterfaces() []net.Interface {
	_, leading, err := lan.Links()
	if err != nil {
		return nil
	}
	return multicast(leading)
}

// multicast returns those of some interfaces that are up and can carry mDNS.
func multicast(all []netlink.Link) (out []net.Interface) {
	for _, l := range all {
		at := l.Attrs()
		if at.Flags&net.FlagUp != 0 && at.Flags&net.FlagMulticast != 0 {
			out = append(out, net.Interface{Index: at.Index, MTU: at.MTU, Name: at.Name, HardwareAddr: at.HardwareAddr, Flags: at.Flags})
		}
	}
	return out
}

// links holds the interfaces in use, and the addresses of this host on them.
type links struct {
	ifs   []net.Interface
	addrs []netip.Addr
}

func (l links) equal(o links) bool {
	return slices.Equal(l.addrs, o.addrs) && slices.EqualFunc(l.ifs, o.ifs, func(a, b net.Interface) bool { return a.Index == b.Index && a.Name == b.Name })
}

// linksOf returns the interfaces that have an IPv4 address.
func linksOf(ifs []net.Interface, addrs func(net.Interface) []net.Addr) links {
	var l links
	for _, i := range ifs {
		var has []netip.Prefix
		for _, a := range addrs(i) {
			n, ok := a.(*net.IPNet)
			if !ok {
				continue
			}
			if ip, ok := netip.AddrFromSlice(n.IP); ok && ip.Unmap().Is4() && !ip.Unmap().IsLoopback() {
				ones, all := n.Mask.Size()
				has = append(has, netip.PrefixFrom(ip.Unmap(), 32-(all-ones)))
			}
		}
		for _, p := range lan.WithoutFloating(has) {
			l.addrs = append(l.addrs, p.Addr())
		}
		if len(has) > 0 {
			l.ifs = append(l.ifs, i)
		}
	}
	sort.Slice(l.addrs, func(i, j int) bool { return l.addrs[i].Less(l.addrs[j]) })
	l.addrs = slices.Compact(l.addrs)
	return l
}

// without removes addresses that are announced under other labels.
func (l links) without(vips map[netip.Addr]bool) links {
	l.addrs = slices.DeleteFunc(slices.Clone(l.addrs), func(a netip.Addr) bool { return vips[a] })
	return l
}

func systemAddrs(i net.Interface) []net.Addr {
	as, err := i.Addrs()
	if err != nil {
		return nil // the interface is gone
	}
	return as
}

// ownLabel returns the host label that zeroconf announces. It differs from the host's own
// label, which an avahi-daemon may announce.
func ownLabel(host string) string {
	if host == "" {
		host, _ = os.Hostname()
	}
	host, _, _ = strings.Cut(host, ".")
	host = strings.Map(func(r rune) rune {
		if !letterDigitHyphen(r) {
			return '-'
		}
		return r
	}, host)
	const suffix = "relevo"
	host = strings.Trim(host[:min(len(host), MaxName-1-len(suffix))], "-")
	if host == "" {
		return suffix
	}
	return host + "-" + suffix
}
