package avahi

import (
	"net"
	"net/netip"
	"os"
	"slices"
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
	return multicastInterfaces(leading)
}

// multicastInterfaces returns the interfaces in candidates that are up and support multicast.
func multicastInterfaces(candidates []netlink.Link) (ifaces []net.Interface) {
	for _, link := range candidates {
		attrs := link.Attrs()
		if attrs.Flags&net.FlagUp == 0 || attrs.Flags&net.FlagMulticast == 0 {
			continue
		}
		ifaces = append(ifaces, net.Interface{
			Index:        attrs.Index,
			MTU:          attrs.MTU,
			Name:         attrs.Name,
			HardwareAddr: attrs.HardwareAddr,
			Flags:        attrs.Flags,
		})
	}
	return ifaces
}

// links holds the interfaces in use, and the addresses of this host on them.
type links struct {
	ifaces []net.Interface
	addrs  []netip.Addr
}

func (l links) equal(other links) bool {
	sameInterface := func(a, b net.Interface) bool { return a.Index == b.Index && a.Name == b.Name }
	return slices.Equal(l.addrs, other.addrs) && slices.EqualFunc(l.ifaces, other.ifaces, sameInterface)
}

// ipv4Links returns the interfaces that have an IPv4 address, and their sorted addresses without the floating ones.
func ipv4Links(ifaces []net.Interface, addrsOf func(net.Interface) []net.Addr) links {
	var usable links
	for _, iface := range ifaces {
		prefixes := ipv4Prefixes(addrsOf(iface))
		for _, prefix := range lan.WithoutFloating(prefixes) {
			usable.addrs = append(usable.addrs, prefix.Addr())
		}
		if len(prefixes) > 0 {
			usable.ifaces = append(usable.ifaces, iface)
		}
	}
	slices.SortFunc(usable.addrs, netip.Addr.Compare)
	usable.addrs = slices.Compact(usable.addrs)
	return usable
}

// ipv4Prefixes converts the IPv4 addresses in addrs, except those of loopback.
func ipv4Prefixes(addrs []net.Addr) (prefixes []netip.Prefix) {
	for _, addr := range addrs {
		network, ok := addr.(*net.IPNet)
		if !ok {
			continue
		}
		ip, ok := netip.AddrFromSlice(network.IP)
		ip = ip.Unmap()
		if ok && ip.Is4() && !ip.IsLoopback() {
			ones, bits := network.Mask.Size() // the mask may have 32 bits or 128
			hostBits := bits - ones
			prefixes = append(prefixes, netip.PrefixFrom(ip, ip.BitLen()-hostBits))
		}
	}
	return prefixes
}

// without returns l without the virtual IPs, which are announced under host labels of their own.
func (l links) without(vips map[netip.Addr]bool) links {
	l.addrs = slices.DeleteFunc(slices.Clone(l.addrs), func(a netip.Addr) bool { return vips[a] })
	return l
}

func systemAddrs(i net.Interface) []net.Addr {
	addrs, err := i.Addrs()
	if err != nil {
		return nil // the interface is gone
	}
	return addrs
}

// systemLabel returns the name of this host in lower case, without its domain.
func systemLabel() string {
	system, _ := os.Hostname()
	system, _, _ = strings.Cut(system, ".")
	return foldName(system)
}

// zeroconfHostLabel returns the host label that zeroconf announces, such as "pi1-relevo" for the host pi1. It differs from
// the host's name, which an avahi-daemon may announce.
func zeroconfHostLabel(host string) string {
	if host == "" {
		host, _ = os.Hostname()
	}
	host, _, _ = strings.Cut(host, ".")
	host = strings.Map(func(r rune) rune {
		if !isLetterDigitHyphen(r) {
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
