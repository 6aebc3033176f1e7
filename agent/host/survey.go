package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/avahi/lan"
)

// ErrOnlyIPv6 refuses a host that its agent could not use.
var ErrOnlyIPv6 = errors.New("this host has only IPv6, and relevo's agents reach each other by IPv4: give every host an IPv4 address in one network; a private one without a router is enough")

// Survey describes the network that an agent on this host would use, and the others of this host. name is
// the interface; "" = the one that the agent would choose.
func Survey(name string) (detect.Network, error) {
	n, err := lan.Look()
	if err != nil {
		return detect.Network{}, err
	}
	ifname, own, err := n.Own(name, netip.Addr{})
	if err != nil && n.OnlyIPv6() {
		err = ErrOnlyIPv6
	}
	if err != nil {
		return detect.Network{}, err
	}
	return survey(n, ifname, own, func(ifname string, index int, own netip.Addr) bool { return detect.Leased("/", ifname, index, own) }, detect.DHCPRanges("/")), nil
}

// survey describes the network of own on ifname, and the others. leased reports whether an address came from
// a DHCP server.
func survey(n lan.Network, ifname string, own netip.Addr, leased func(ifname string, index int, own netip.Addr) bool, ranges []detect.Range) (out detect.Network) {
	describe := func(l netlink.Link, p netip.Prefix) detect.Network {
		at := l.Attrs()
		x := detect.Network{Interface: at.Name, Own: p, DHCP: ranges}
		for _, r := range n.Defaults {
			if r.LinkIndex == at.Index {
				x.Gateway, _ = netip.AddrFromSlice(r.Gw.To4())
			}
		}
		return x.Guess(leased(at.Name, at.Index, p.Addr()))
	}
	for _, l := range n.Links {
		for _, p := range n.Of(l) {
			switch {
			case l.Attrs().Name == ifname && p.Addr() == own:
				beside := out.Beside
				out = describe(l, p)
				out.Beside = beside
			case slices.Contains(n.Leading, l) && !p.IsSingleIP(): // the virtual IP is in a network of its own
				out.Beside = append(out.Beside, describe(l, p))
			}
		}
	}
	return out
}

// DutyOf returns what the board of a configuration is to do.
func DutyOf(c *config.Config) detect.Duty {
	d := detect.Duty{Voter: c.Voter, Candidate: c.Candidate != nil, DataDir: c.DataDir}
	if c.Candidate != nil {
		d.Datastore = c.Candidate.ControlPlane.Datastore.Data()
	}
	return d
}

// HasAddress reports whether an interface of this host has an address.
func HasAddress(ip netip.Addr) (bool, error) {
	addrs, err := net.InterfaceAddrs()
	return slices.ContainsFunc(addrs, func(a net.Addr) bool {
		p, err := netip.ParsePrefix(a.String())
		return err == nil && p.Addr() == ip
	}), err
}

// WhoHas asks by ARP which hardware address an IP address has on the network of an interface; "" = no host
// answered. It does not claim the address. It needs root.
func WhoHas(ctx context.Context, ifname string, ip netip.Addr) (string, error) {
	l, err := netlink.LinkByName(ifname)
	if err != nil {
		return "", fmt.Errorf("interface %s: %w", ifname, err)
	}
	a, err := vip.New(vip.Config{Prefix: netip.PrefixFrom(ip, ip.BitLen()), Interface: ifname, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return "", err
	}
	hw, err := a.Probe(ctx, l)
	return hw.String(), err
}
