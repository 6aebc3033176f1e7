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
	// DHCP holds the ranges that a DHCP server gives out, as far as this host knows them: it serves
	// them itself, or has one of the addresses.
	DHCP []Range
	// Beside holds the other networks of this host, as with cable and Wi-Fi.
	Beside []Network
}

// Of returns the network of this host that contains a. Without any it returns n and false.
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

// networks lists the networks of this host.
func (n Network) networks() string {
	out := []string{fmt.Sprintf("%s on %s", n.Own.Masked(), n.Interface)}
	for _, o := range n.Beside {
		if text := fmt.Sprintf("%s on %s", o.Own.Masked(), o.Interface); !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	return strings.Join(out, ", ")
}

// Outside returns why no network of this host contains a; "" = one does.
func (n Network) Outside(a netip.Addr) string {
	if _, ok := n.Of(a); ok {
		return ""
	}
	if len(n.Beside) == 0 {
		return fmt.Sprintf("it is not in this network, %s", n.Own.Masked())
	}
	return "it is in no network of this host: " + n.networks()
}

// Range is a range of addresses that includes both ends.
type Range struct{ From, To netip.Addr }

// Contains reports whether a lies in the range.
func (r Range) Contains(a netip.Addr) bool { return r.From.Compare(a) <= 0 && a.Compare(r.To) <= 0 }

var dhcpRange = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^\s*dhcp-range=(?:[a-z:\w-]+,)*?(\d+\.\d+\.\d+\.\d+),(\d+\.\d+\.\d+\.\d+)`)
})

// DHCPRanges returns the ranges that a dnsmasq on this host gives out.
func DHCPRanges(root string) []Range {
	h := hostRoot(root)
	files, _ := filepath.Glob(filepath.Join(root, "etc/dnsmasq.d/*"))
	texts := [][]byte{h.read("etc/dnsmasq.conf")}
	for _, f := range files[:min(len(files), 64)] {
		if rel, err := filepath.Rel(root, f); err == nil {
			texts = append(texts, h.read(rel))
		}
	}
	var out []Range
	for _, t := range texts {
		for _, m := range dhcpRange().FindAllSubmatch(t, 16) {
			from, err1 := netip.ParseAddr(string(m[1]))
			to, err2 := netip.ParseAddr(string(m[2]))
			if err1 == nil && err2 == nil && from.Compare(to) <= 0 {
				out = append(out, Range{from, to})
			}
		}
	}
	return out
}

// Leased reports whether the address of an interface came from a DHCP server. It finds the notes of
// systemd-networkd, NetworkManager, dhclient and dhcpcd.
func Leased(root, ifname string, index int, own netip.Addr) bool {
	h := hostRoot(root)
	if strings.Contains(string(h.read(fmt.Sprintf("run/systemd/netif/leases/%d", index))), "ADDRESS="+own.String()) {
		return true
	}
	for _, pattern := range []string{"var/lib/NetworkManager/*-" + ifname + ".lease", "var/lib/dhcp/dhclient*.leases"} {
		files, _ := filepath.Glob(filepath.Join(root, pattern))
		for _, f := range files[:min(len(files), 64)] {
			rel, err := filepath.Rel(root, f)
			if err == nil && strings.Contains(string(h.read(rel)), own.String()) {
				return true
			}
		}
	}
	withName, _ := filepath.Glob(filepath.Join(root, "var/lib/dhcpcd", ifname+"-*.lease")) // of a Wi-Fi
	return len(withName) > 0 || h.exists("var/lib/dhcpcd/"+ifname+".lease")
}

// leaseSpan is the number of addresses on either side of a leased one that are assumed to be leased
// as well.
const leaseSpan = 16

// likelyRange guesses the range from which an address was leased.
func likelyRange(a netip.Addr) Range {
	b := a.As4()
	n := binary.BigEndian.Uint32(b[:])
	return Range{fromUint(n - min(n, leaseSpan)), fromUint(n + leaseSpan)}
}

// fromUint converts a number to an address.
func fromUint(n uint32) netip.Addr {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], n)
	return netip.AddrFrom4(b)
}

// Guess adds a guessed DHCP range around this host's own address if that is leased.
func (n Network) Guess(leased bool) Network {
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

// Fits returns the reason why an address cannot be the virtual IP in a network of this host; "" = it can.
func (n Network) Fits(a netip.Addr) string {
	if !a.Is4() {
		return "only IPv4 is supported for the virtual IP"
	}
	if why := n.Outside(a); why != "" {
		return why
	}
	if slices.ContainsFunc(n.Beside, func(o Network) bool { return a == o.Own.Addr() }) {
		return "it is this host's own address"
	}
	n, _ = n.Of(a)
	first, last := ends(n.Own)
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

// Adopted reports whether this host has a, beside its own address in the same network, and returns it with the
// length of that network. Such an address can become the virtual IP as it is.
func (n Network) Adopted(a netip.Addr) (netip.Prefix, bool) {
	at, in := n.Of(a)
	has := slices.ContainsFunc(n.Beside, func(o Network) bool { return o.Own.Addr() == a })
	return netip.PrefixFrom(a, at.Own.Bits()), in && has && at.Own.Addr() != a
}

// ends returns the first and the last address that a host can have.
func ends(p netip.Prefix) (first, last netip.Addr) {
	b := p.Masked().Addr().As4()
	n := binary.BigEndian.Uint32(b[:])
	size := uint32(1)<<(32-p.Bits()) - 1
	return fromUint(n + 1), fromUint(n + size - 1)
}

// maxProbes limits the addresses that Free probes: each takes some tenths of a second.
const maxProbes = 24

// Free returns an address that can become the virtual IP. It begins at .250 of the network and goes
// down, past addresses that DHCP may give out or that another host uses. taken probes the network
// for an address (ARP) and returns its owner; "" = it is free.
func (n Network) Free(ctx context.Context, taken func(context.Context, netip.Addr) (string, error)) (netip.Addr, error) {
	if n.Own.Bits() > 29 {
		return netip.Addr{}, fmt.Errorf("the network %s is too small for an address to spare", n.Own.Masked())
	}
	first, last := ends(n.Own)
	at := last
	if n.Own.Addr().IsLinkLocalUnicast() {
		at = netip.AddrFrom4([4]byte{169, 254, 255, 250}) // no host gives itself one of the last 256 (RFC 3927, 2.1)
	} else if b := first.As4(); n.Own.Bits() <= 24 {
		// People expect the address in this host's own /24.
		own := n.Own.Addr().As4()
		b[0], b[1], b[2], b[3] = own[0], own[1], own[2], 250
		at = netip.AddrFrom4(b)
	}
	for probes := 0; probes < maxProbes && at.Compare(first) >= 0; at = at.Prev() {
		if n.Fits(at) != "" || n.InDHCP(at) {
			continue
		}
		probes++
		who, err := taken(ctx, at)
		if err != nil {
			return netip.Addr{}, fmt.Errorf("look whether %s is free: %w", at, err)
		}
		if who == "" {
			return at, nil
		}
	}
	return netip.Addr{}, fmt.Errorf("no free address was found in %s", n.Own.Masked())
}
