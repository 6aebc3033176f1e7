package detect

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Network describes the network that the cluster will use.
type Network struct {
	Interface string
	Own       netip.Prefix // this host's address, with the length of the network's prefix
	Gateway   netip.Addr
	// DHCP holds the ranges that a DHCP server gives out, as far as this host knows them: those of a
	// dnsmasq on this host, and a guessed one around its own address if that is leased.
	DHCP []Range
	// Beside holds the other networks of this host, as with cable and Wi-Fi.
	Beside []Network
}

// Of returns the network of this host that contains the address a: n itself, or one of the host's other networks
// (n.Beside). If none does, it returns n and false.
func (n Network) Of(a netip.Addr) (Network, bool) {
	if n.Own.Contains(a) {
		return n, true
	}
	for _, o := range n.Beside {
		if o.Own.Contains(a) {
			return o, true
		}
	}
	return n, false
}

// describeAll lists the networks of this host with their interfaces, for a message.
func (n Network) describeAll() string {
	out := []string{fmt.Sprintf("%s on %s", n.Own.Masked(), n.Interface)}
	for _, o := range n.Beside {
		if text := fmt.Sprintf("%s on %s", o.Own.Masked(), o.Interface); !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	return strings.Join(out, ", ")
}

// WhyOutside returns a message if the address a is in none of this host's networks, and otherwise "".
func (n Network) WhyOutside(a netip.Addr) string {
	if _, ok := n.Of(a); ok {
		return ""
	}
	if len(n.Beside) == 0 {
		return fmt.Sprintf("it is not in this network, %s", n.Own.Masked())
	}
	return "it is in no network of this host: " + n.describeAll()
}

// Range is a range of addresses that includes both ends.
type Range struct{ From, To netip.Addr }

// Contains reports whether a lies in the range.
func (r Range) Contains(a netip.Addr) bool { return r.From.Compare(a) <= 0 && a.Compare(r.To) <= 0 }

// These limit how much of the files of DHCP servers and clients is read.
const (
	maxFilesPerPattern = 64
	maxRangesPerFile   = 16
)

var dhcpRange = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^\s*dhcp-range=(?:[a-z:\w-]+,)*?(\d+\.\d+\.\d+\.\d+),(\d+\.\d+\.\d+\.\d+)`)
})

// DHCPRanges returns the ranges that a dnsmasq on this host gives out.
func DHCPRanges(root string) []Range {
	h := hostRoot(root)
	files, _ := filepath.Glob(filepath.Join(root, "etc/dnsmasq.d/*"))
	texts := [][]byte{h.read("etc/dnsmasq.conf")}
	for _, f := range files[:min(len(files), maxFilesPerPattern)] {
		if rel, err := filepath.Rel(root, f); err == nil {
			texts = append(texts, h.read(rel))
		}
	}
	var out []Range
	for _, text := range texts {
		for _, match := range dhcpRange().FindAllSubmatch(text, maxRangesPerFile) {
			from, fromErr := netip.ParseAddr(string(match[1]))
			to, toErr := netip.ParseAddr(string(match[2]))
			if fromErr == nil && toErr == nil && from.Compare(to) <= 0 {
				out = append(out, Range{from, to})
			}
		}
	}
	return out
}

// Leased reports whether own, the address of an interface, came from a DHCP server. It looks for the lease files of
// systemd-networkd, NetworkManager, dhclient and dhcpcd. index is the index of the interface.
func Leased(root, ifname string, index int, own netip.Addr) bool {
	h := hostRoot(root)
	if strings.Contains(string(h.read(fmt.Sprintf("run/systemd/netif/leases/%d", index))), "ADDRESS="+own.String()) {
		return true
	}
	for _, pattern := range []string{"var/lib/NetworkManager/*-" + ifname + ".lease", "var/lib/dhcp/dhclient*.leases"} {
		files, _ := filepath.Glob(filepath.Join(root, pattern))
		for _, f := range files[:min(len(files), maxFilesPerPattern)] {
			rel, err := filepath.Rel(root, f)
			if err == nil && strings.Contains(string(h.read(rel)), own.String()) {
				return true
			}
		}
	}
	wifiLeases, _ := filepath.Glob(filepath.Join(root, "var/lib/dhcpcd", ifname+"-*.lease")) // dhcpcd adds the SSID
	return len(wifiLeases) > 0 || h.exists("var/lib/dhcpcd/"+ifname+".lease")
}

// leaseSpan is the number of addresses on either side of a leased one that are assumed to be leased
// as well.
const leaseSpan = 16

// likelyRange guesses the range of the DHCP server that leased the address a: leaseSpan addresses on either side of it.
func likelyRange(a netip.Addr) Range {
	b := a.As4()
	n := binary.BigEndian.Uint32(b[:])
	return Range{addrFromUint32(n - min(n, leaseSpan)), addrFromUint32(n + leaseSpan)}
}

// addrFromUint32 converts a number to an address.
func addrFromUint32(n uint32) netip.Addr {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], n)
	return netip.AddrFrom4(b)
}

// WithGuessedDHCPRange returns n with a guessed DHCP range around this host's own address, if leased says that the
// address came from a DHCP server.
func (n Network) WithGuessedDHCPRange(leased bool) Network {
	if leased {
		n.DHCP = append(n.DHCP[:len(n.DHCP):len(n.DHCP)], likelyRange(n.Own.Addr()))
	}
	return n
}

// InDHCP reports whether a DHCP server may give an address to another host.
func (n Network) InDHCP(a netip.Addr) bool {
	for _, r := range n.DHCP {
		if r.Contains(a) {
			return true
		}
	}
	return false
}

// WhyNotVIP returns why an address cannot be the virtual IP in a network of this host; "" = it can.
func (n Network) WhyNotVIP(a netip.Addr) string {
	if !a.Is4() {
		return "only IPv4 is supported for the virtual IP"
	}
	if why := n.WhyOutside(a); why != "" {
		return why
	}
	if slices.ContainsFunc(n.Beside, func(o Network) bool { return a == o.Own.Addr() }) {
		return "it is this host's own address"
	}
	n, _ = n.Of(a)
	first, last := hostRange(n.Own)
	switch {
	case a == n.Own.Addr():
		return "it is this host's own address"
	case a == n.Gateway:
		return "it is the router's address"
	case a.Compare(first) < 0 || a.Compare(last) > 0:
		return "it is the network's own address, or its broadcast"
	}
	return ""
}

// SecondaryAddress reports whether this host already has the address a, in addition to its main address in the same
// network. Such an address can become the virtual IP as it is. It also returns a with the prefix length of that
// network.
func (n Network) SecondaryAddress(a netip.Addr) (netip.Prefix, bool) {
	network, inNetwork := n.Of(a)
	isAssigned := slices.ContainsFunc(n.Beside, func(o Network) bool { return o.Own.Addr() == a })
	return netip.PrefixFrom(a, network.Own.Bits()), inNetwork && isAssigned && network.Own.Addr() != a
}

// hostRange returns the first and the last address that a host can have in an IPv4 network.
func hostRange(p netip.Prefix) (first, last netip.Addr) {
	b := p.Masked().Addr().As4()
	n := binary.BigEndian.Uint32(b[:])
	size := uint32(1)<<(32-p.Bits()) - 1
	return addrFromUint32(n + 1), addrFromUint32(n + size - 1)
}

// maxProbes limits the addresses that Free probes: each takes some tenths of a second.
const maxProbes = 24

// Free finds an unused address for the virtual IP. It begins at .250 of this host's /24, or at the last address of a
// smaller network, and goes down, past addresses that DHCP may give out or that another host uses. findOwner probes the
// network for an address, by ARP, and returns its owner; "" = it is free.
func (n Network) Free(ctx context.Context, findOwner func(context.Context, netip.Addr) (string, error)) (netip.Addr, error) {
	if n.Own.Bits() > 29 {
		return netip.Addr{}, fmt.Errorf("the network %s is too small for an address to spare", n.Own.Masked())
	}
	first, last := hostRange(n.Own)
	address := last
	if n.Own.Addr().IsLinkLocalUnicast() {
		address = netip.AddrFrom4([4]byte{169, 254, 255, 250}) // no host gives itself one of the last 256 (RFC 3927, 2.1)
	} else if n.Own.Bits() <= 24 {
		// People expect the address in this host's own /24.
		own := n.Own.Addr().As4()
		address = netip.AddrFrom4([4]byte{own[0], own[1], own[2], 250})
	}
	for probes := 0; probes < maxProbes && address.Compare(first) >= 0; address = address.Prev() {
		if n.WhyNotVIP(address) != "" || n.InDHCP(address) {
			continue
		}
		probes++
		owner, err := findOwner(ctx, address)
		if err != nil {
			return netip.Addr{}, fmt.Errorf("look whether %s is free: %w", address, err)
		}
		if owner == "" {
			return address, nil
		}
	}
	return netip.Addr{}, fmt.Errorf("no free address was found in %s", n.Own.Masked())
}
