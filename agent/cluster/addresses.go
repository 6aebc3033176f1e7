package cluster

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/cluster/gossip"
)

// maxListedMembers limits the lists of members that this host calls or hands out: whoever has the gossip key
// can invent any number of members.
const maxListedMembers = 16

// maxCredentialAddrs leaves room for this host and the virtual IP in a credential file, which holds 64 addresses.
const maxCredentialAddrs = 60

// VIP returns the cluster's virtual IP from this host's configuration, or the zero value if there is none.
func (d *Directory) VIP() netip.Addr {
	if c := d.Config.Candidate; c != nil && c.VIP != nil {
		return c.VIP.Address.Addr()
	}
	return netip.Addr{}
}

// Resolve returns the address of a member's peer port. It prefers gossip, which learns of a new DHCP address at once.
func (d *Directory) Resolve(node string) (string, error) {
	if node == d.Config.Node {
		return d.withPeerPort(d.Addr.Load().String()), nil
	}
	member, ok := d.Member(node)
	if !ok {
		return d.resolveWithoutGossip(node)
	}
	if port := member.Tags[TagPeerPort]; port != "" {
		return net.JoinHostPort(member.Addr, port), nil
	}
	return d.withPeerPort(member.Addr), nil
}

// resolveWithoutGossip finds the peer port of a member that gossip has not seen since this agent started. It tries
// the member's last known address, then mDNS, then the address from which the member has called.
func (d *Directory) resolveWithoutGossip(node string) (string, error) {
	if ip, ok := d.Pool.Lookup(node); ok {
		return d.withPeerPort(ip), nil
	}
	for _, entry := range d.Announcements.Found() {
		if d.IsOurAgent(entry) && entry.Name == node {
			return net.JoinHostPort(entry.Addr.String(), strconv.Itoa(entry.Port)), nil
		}
	}
	if ip, ok := d.Port.Callers()[node]; ok {
		return d.withPeerPort(ip), nil
	}
	return "", fmt.Errorf("%s is not in the pool", node)
}

// withPeerPort joins ip and the number of the peer port in this host's configuration.
func (d *Directory) withPeerPort(ip string) string {
	return net.JoinHostPort(ip, strconv.Itoa(d.Config.Peer.Port))
}

// PeerAddrs lists the peer ports to write into a credential file: this host's first, the virtual IP's last.
func (d *Directory) PeerAddrs() []string {
	var addrs []string
	add := func(addr string) {
		if !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	if addr, err := d.Resolve(d.Config.Node); err == nil {
		add(addr)
	}
	for _, m := range d.Pool.Members() {
		addr, err := d.Resolve(m.Node)
		if err == nil && len(addrs) < maxCredentialAddrs && d.IsServer(m.Node) { // no other host carries out orders
			add(addr)
		}
	}
	if vip := d.VIP(); vip.IsValid() {
		add(d.withPeerPort(vip.String()))
	}
	return addrs
}

// SignerAddrs lists the peer ports of [Directory.Signers].
func (d *Directory) SignerAddrs() (addrs []string) {
	for _, node := range d.Signers(false) {
		if addr, err := d.Resolve(node); err == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// GossipAddrs lists the gossip ports of the members that are alive, this host's first.
func (d *Directory) GossipAddrs() []string {
	addrs := []string{net.JoinHostPort(d.Addr.Load().String(), strconv.Itoa(d.Config.Gossip.Port))}
	for _, m := range d.Pool.Members() {
		if m.Status == gossip.Alive && m.Node != d.Config.Node {
			addrs = append(addrs, net.JoinHostPort(m.Addr, strconv.Itoa(m.Port)))
		}
	}
	return addrs[:min(len(addrs), maxListedMembers)]
}

// JoinAddrs lists the gossip ports at which to look for members: those in the configuration, and
// those that mDNS shows as members of this cluster.
func (d *Directory) JoinAddrs(context.Context) []string {
	addrs := append([]string(nil), d.Live.Load().Join...)
	for _, entry := range d.Announcements.Found() {
		if !d.IsOurAgent(entry) || entry.Name == d.Config.Node || entry.Local {
			continue
		}
		port, err := strconv.Atoi(entry.Value(TextGossip))
		if err == nil && port > 0 && port <= math.MaxUint16 {
			addrs = append(addrs, net.JoinHostPort(entry.Addr.String(), strconv.Itoa(port)))
		}
	}
	return addrs
}

// RefreshMemberAddrs remembers the addresses of the enrolled members for IsMemberAddr. Others in the pool
// do not count: whoever has the gossip key can invent members, and would take the connections that
// the peer port reserves for the real ones.
func (d *Directory) RefreshMemberAddrs() {
	addrs := map[string]bool{}
	roster := d.Roster().Trust()
	for _, m := range d.Pool.Members() {
		if _, enrolled := roster.Member(m.Node); enrolled {
			addrs[m.Addr] = true
		}
	}
	if previous := d.memberAddrs.Load(); previous == nil || !maps.Equal(*previous, addrs) {
		d.memberAddrs.Store(&addrs)
	}
}

// IsMemberAddr reports whether an IP address is that of an enrolled member. The peer port asks at
// every connection.
func (d *Directory) IsMemberAddr(ip string) bool {
	known := d.memberAddrs.Load()
	return known != nil && (*known)[ip]
}
