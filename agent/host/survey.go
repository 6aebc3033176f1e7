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

// ErrOnlyIPv6 means that the host has no IPv4 address, which the agent needs.
var ErrOnlyIPv6 = errors.New("this host has only IPv6, and relevo's agents reach each other by IPv4: give every host an IPv4 address in one network; a private one without a router is enough")

// SurveyNetwork describes the network that an agent on this host would use, and lists the host's other networks in the
// result's field Beside. name is the interface; "" = the one that the agent would choose.
func SurveyNetwork(name string) (detect.Network, error) {
	network, err := lan.Look()
	if err != nil {
		return detect.Network{}, err
	}
	ifname, own, err := network.Own(name, netip.Addr{})
	if err != nil && network.OnlyIPv6() {
		err = ErrOnlyIPv6
	}
	if err != nil {
		return detect.Network{}, err
	}
	fromDHCP := func(ifname string, index int, own netip.Addr) bool { return detect.Leased("/", ifname, index, own) }
	return survey(network, ifname, own, fromDHCP, detect.DHCPRanges("/")), nil
}

// survey describes the network of the address own on ifname, and lists the host's other LANs in result.Beside. fromDHCP
// reports whether an address came from a DHCP server, and dhcpRanges are the ranges that such servers are known to hand
// out.
func survey(network lan.Network, ifname string, own netip.Addr, fromDHCP func(ifname string, index int, own netip.Addr) bool, dhcpRanges []detect.Range) (result detect.Network) {
	describe := func(link netlink.Link, prefix netip.Prefix) detect.Network {
		attrs := link.Attrs()
		described := detect.Network{Interface: attrs.Name, Own: prefix, DHCP: dhcpRanges}
		for _, route := range network.Defaults {
			if route.LinkIndex == attrs.Index {
				described.Gateway, _ = netip.AddrFromSlice(route.Gw.To4())
			}
		}
		return described.WithGuessedDHCPRange(fromDHCP(attrs.Name, attrs.Index, prefix.Addr()))
	}
	for _, link := range network.Links {
		for _, prefix := range network.Of(link) {
			switch {
			case link.Attrs().Name == ifname && prefix.Addr() == own:
				beside := result.Beside
				result = describe(link, prefix)
				result.Beside = beside
			case slices.Contains(network.Leading, link) && !prefix.IsSingleIP(): // the link leads to a LAN; a /32 would be the virtual IP
				result.Beside = append(result.Beside, describe(link, prefix))
			}
		}
	}
	return result
}

// DutyOf returns the roles that a configuration gives its host, and the directories that they write to.
func DutyOf(c *config.Config) detect.Duty {
	duty := detect.Duty{Voter: c.Voter, Candidate: c.Candidate != nil, DataDir: c.DataDir}
	if c.Candidate != nil {
		duty.Datastore = c.Candidate.ControlPlane.Datastore.Data()
	}
	return duty
}

// HasAddress reports whether an interface of this host has the address ip.
func HasAddress(ip netip.Addr) (bool, error) {
	addrs, err := net.InterfaceAddrs()
	return slices.ContainsFunc(addrs, func(a net.Addr) bool {
		p, err := netip.ParsePrefix(a.String())
		return err == nil && p.Addr() == ip
	}), err
}

// WhoHas sends an ARP probe for ip on an interface, and returns the hardware address of the host that answers, or "" if
// none does. It does not claim the address. It needs root.
func WhoHas(ctx context.Context, ifname string, ip netip.Addr) (string, error) {
	link, err := netlink.LinkByName(ifname)
	if err != nil {
		return "", fmt.Errorf("interface %s: %w", ifname, err)
	}
	address, err := vip.New(vip.Config{Prefix: netip.PrefixFrom(ip, ip.BitLen()), Interface: ifname, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return "", err
	}
	owner, err := address.Probe(ctx, link)
	return owner.String(), err
}
