package setup

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/sanitize"
)

// chooseVIP returns the virtual IP that the flag or the user chose; the zero Prefix = none.
func (f *Init) chooseVIP(ctx context.Context, found detect.Found) (netip.Prefix, error) {
	var none netip.Prefix
	if f.Vip == "none" {
		return none, nil
	}
	n, err := f.survey("")
	if err != nil || !n.Own.IsValid() {
		if f.Vip != "" {
			return none, fmt.Errorf("--vip %s: cannot read the network of this host: %w", f.Vip, err)
		}
		f.Say("No virtual IP: cannot read the network of this host (%v).", err)
		return none, nil
	}
	for _, at := range append([]detect.Network{n}, n.Beside...) {
		f.Say("Network: %s on %s.", at.Own, at.Interface)
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	check := func(s string) error {
		if s == "none" {
			return nil
		}
		a, err := parseVIP(s, n)
		if err != nil {
			return err
		}
		if why := n.WhyNotVIP(a); why != "" {
			return fmt.Errorf("%s: %s", a, why)
		}
		if user := f.neighbourVIP(a); user != "" {
			return fmt.Errorf("%s is in use: %s", a, user)
		}
		at, _ := n.Of(a)
		owner, err := f.whoHas(ctx, at.Interface, a)
		if err != nil {
			return fmt.Errorf("cannot check whether %s is free: %w", a, err)
		}
		if owner != "" {
			return fmt.Errorf("%s is in use: %s answers for it", a, owner)
		}
		if user := f.borrower(ctx, a, config.DefaultPeerPort); user != "" {
			return fmt.Errorf("%s is in use: %s", a, user)
		}
		return nil
	}
	if vip, has := n.SecondaryAddress(found.VIP()); has && (f.Vip == "" || f.Vip == vip.Addr().String()) {
		at, _ := n.Of(vip.Addr())
		if err := f.checkNoOtherMaster(ctx, at.Interface, vip.Addr(), config.DefaultPeerPort); err != nil {
			return none, err
		}
		f.Say("Kubernetes is already configured with %s, which this host has: it becomes the virtual IP.\n  Take it out of the network settings of this host, since it moves with the master.", vip.Addr())
		return vip, nil
	}
	proposal := f.Vip
	if i := slices.IndexFunc(found.KnownAPIAddresses, func(a netip.Addr) bool { return n.WhyNotVIP(a) == "" }); proposal == "" && i >= 0 {
		proposal = found.KnownAPIAddresses[i].String()
		f.Say("Kubernetes is already configured with %s.", proposal)
	}
	if proposal == "" {
		free, err := n.Free(ctx, func(ctx context.Context, a netip.Addr) (string, error) {
			if user := f.neighbourVIP(a); user != "" {
				return user, nil
			}
			return f.whoHas(ctx, n.Interface, a)
		})
		if err != nil {
			f.Say("No virtual IP: %v.", err)
			return none, nil
		}
		proposal = free.String()
	}
	answer := proposal
	if f.Vip != "" {
		err = check(answer)
	} else {
		answer, err = f.ask("Virtual IP: an unused address that moves with the master, or none", proposal, check)
	}
	if err != nil {
		return none, fmt.Errorf("%w; choose another address with --vip, or use --vip none", err)
	}
	if answer == "none" {
		return none, nil
	}
	addr, err := parseVIP(answer, n)
	if err != nil {
		return none, err
	}
	n, _ = n.Of(addr)
	if n.InDHCP(addr) {
		f.Say("  The DHCP server may give %s to another device: reserve it in the router.", addr)
	}
	return netip.PrefixFrom(addr, n.Own.Bits()), nil
}

// checkConfiguredVIP tests the virtual IP of a configuration that `relevo init` has not written itself. A script puts
// the same file on a host's new card, while the cluster goes on without that host.
func (f *Init) checkConfiguredVIP(ctx context.Context, c *config.Config) error {
	if c.Candidate == nil || c.Candidate.VIP == nil {
		return nil
	}
	a, ifname := c.Candidate.VIP.Address.Addr(), c.Candidate.VIP.Interface
	if ifname == "" {
		n, err := f.survey(c.Interface)
		if err != nil {
			return errUntested(a, err)
		}
		at, _ := n.Of(a)
		ifname = at.Interface
	}
	return f.checkNoOtherMaster(ctx, ifname, a, c.Peer.Port)
}

// checkNoOtherMaster refuses a virtual IP that another device or cluster has. This host may have it.
func (f *Init) checkNoOtherMaster(ctx context.Context, ifname string, a netip.Addr, peerPort int) error {
	const advice = "to join that cluster, run `sudo relevo token create` on one of its hosts, and `sudo relevo join TOKEN` here; a new cluster needs another address"
	if user := f.neighbourVIP(a); user != "" {
		return fmt.Errorf("%s is in use: %s; %s", a, user, advice)
	}
	owner, err := f.whoHas(ctx, ifname, a)
	if err != nil {
		return errUntested(a, err)
	}
	if owner != "" {
		return fmt.Errorf("%s answers for the virtual IP, %s, and may be a master: %s", owner, a, advice)
	}
	if user := f.borrower(ctx, a, peerPort); user != "" {
		return fmt.Errorf("%s is in use: %s; %s", a, user, advice)
	}
	return nil
}

// borrower describes the member of a cluster that answers at an address, "" if there is none. A standby that has
// borrowed the virtual IP of its lost master ignores ARP probes, so this asks as a client.
func (f *Init) borrower(ctx context.Context, a netip.Addr, peerPort int) string {
	if f.memberAt == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, borrowerLimit)
	defer cancel()
	m, err := f.memberAt(ctx, netip.AddrPortFrom(a, uint16(peerPort)).String())
	if err != nil {
		return ""
	}
	return sanitize.Printable(fmt.Sprintf("%s of the cluster %s has it", m.Node, m.Cluster))
}

// borrowerLimit is what each init waits at a free address. A handshake takes the slowest board a tenth of it.
const borrowerLimit = 1500 * time.Millisecond

func errUntested(vip netip.Addr, cause error) error {
	return fmt.Errorf("cannot check whether another master has the virtual IP, %s: %w; connect this host to its network, and run the command again", vip, cause)
}

// parseVIP reads an address, which may have the length of its network behind it.
func parseVIP(s string, n detect.Network) (netip.Addr, error) {
	text, length, has := strings.Cut(s, "/")
	a, err := netip.ParseAddr(text)
	if at, _ := n.Of(a); err != nil || has && length != strconv.Itoa(at.Own.Bits()) {
		return a, fmt.Errorf("%q is not an IPv4 address of this network", s)
	}
	return a, nil
}

// OutsideVIP refuses a virtual IP that is in no network of this host. It says nothing as long as the host
// has no network, or if the configuration names the interface for the address.
func OutsideVIP(c *config.Config, survey func(string) (detect.Network, error)) error {
	if c.Candidate == nil || c.Candidate.VIP == nil || c.Candidate.VIP.Interface != "" {
		return nil
	}
	n, err := survey(c.Interface)
	if err != nil || !n.Own.IsValid() {
		return nil
	}
	a := c.Candidate.VIP.Address.Addr()
	if why := n.WhyOutside(a); why != "" {
		return fmt.Errorf("candidate.vip.address: %s: %s; correct it, or name the interface for it in candidate.vip.interface", a, why)
	}
	return nil
}

// neighbourVIP describes the neighbour that has an address as its virtual IP, "" if there is
// none. If that cluster has no master at the moment, ARP does not find the address.
func (f *Init) neighbourVIP(a netip.Addr) string {
	for _, n := range f.near {
		if n.VIP == a.String() {
			return "it is the virtual IP of the cluster " + n.Cluster
		}
	}
	return ""
}

// checkIPv4 refuses a host on which the agent would wait for an address for ever. One without any network may be
// an image that is being built.
func checkIPv4(p *target, survey func(string) (detect.Network, error)) error {
	if _, err := survey(""); errors.Is(err, host.ErrOnlyIPv6) && !p.settings().Advertise.IsValid() {
		return err
	}
	return nil
}
