package host

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host/vip"
)

// Survey describes the network that an agent on this host would use, and the others of this host. name is
// the interface; "" = the one that the agent would choose.
func Survey(name string) (detect.Network, error) {
	n, err := lookAtNetwork()
	if err != nil {
		return detect.Network{}, err
	}
	ifname, own, err := n.choose(name, netip.Addr{})
	if err != nil {
		return detect.Network{}, err
	}
	return n.survey(ifname, own, func(ifname string, index int, own netip.Addr) bool { return detect.Leased("/", ifname, index, own) }, detect.DHCPRanges("/")), nil
}

// survey describes the network of own on ifname, and the others. leased reports whether an address came from
// a DHCP server.
func (n network) survey(ifname string, own netip.Addr, leased func(ifname string, index int, own netip.Addr) bool, ranges []detect.Range) (out detect.Network) {
	describe := func(l netlink.Link, p netip.Prefix) detect.Network {
		at := l.Attrs()
		x := detect.Network{Interface: at.Name, Own: p, DHCP: ranges}
		for _, r := range n.defaults {
			if r.LinkIndex == at.Index {
				x.Gateway, _ = netip.AddrFromSlice(r.Gw.To4())
			}
		}
		return x.Guess(leased(at.Name, at.Index, p.Addr()))
	}
	for _, l := range n.links {
		for _, p := range n.of(l) {
			switch {
			case l.Attrs().Name == ifname && p.Addr() == own:
				beside := out.Beside
				out = describe(l, p)
				out.Beside = beside
			case slices.Contains(n.leading, l) && !p.IsSingleIP(): // the virtual IP is in a network of its own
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
