package cluster

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/cluster/gossip"
)

// maxListed limits the members in a list that this host asks or hands out: whoever has the gossip key
// can invent any number of them.
const maxListed = 16

// maxContextAddrs leaves room for this host and the virtual IP in the file of an access, which holds
// 64 addresses.
const maxContextAddrs = 60

// VIP returns the cluster's virtual IP as this host's configuration has it; the zero value = none.
func (d *Directory) VIP() netip.Addr {
	if c := d.Config.Candidate; c != nil && c.VIP != nil {
		return c.VIP.Address.Addr()
	}
	return netip.Addr{}
}

// Resolve returns the address of a member's peer port. Gossip brings a new DHCP address at once.
func (d *Directory) Resolve(node string) (string, error) {
	if node == d.Config.Node {
		return net.JoinHostPort(d.Addr.Load().String(), strconv.Itoa(d.Config.Peer.Port)), nil
	}
	m, ok := d.Member(node)
	if !ok {
		// Gossip has not heard of it since this agent started: try where it was before.
		if addr, ok := d.Pool.Lookup(node); ok {
			return net.JoinHostPort(addr, strconv.Itoa(d.Config.Peer.Port)), nil
		}
		for _, e := range d.Announcements.Found() {
			if d.IsOurAgent(e) && e.Name == node {
				return net.JoinHostPort(e.Addr.String(), strconv.Itoa(e.Port)), nil
			}
		}
		if ip, ok := d.Port.Callers()[node]; ok {
			return net.JoinHostPort(ip, strconv.Itoa(d.Config.Peer.Port)), nil
		}
		return "", fmt.Errorf("%s is not in the pool", node)
	}
	port := m.Tags[TagPeerPort]
	if port == "" {
		port = strconv.Itoa(d.Config.Peer.Port)
	}
	return net.JoinHostPort(m.Addr, port), nil
}

// PeerAddrs lists the peer ports for the file of an access: this host's first, the virtual IP's last.
func (d *Directory) PeerAddrs() []string {
	var out []string
	add := func(s string) {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	if here, err := d.Resolve(d.Config.Node); err == nil {
		add(here)
	}
	for _, m := range d.Pool.Members() {
		// A guest does not know what an access may do, and cannot answer its owner.
		if addr, err := d.Resolve(m.Node); err == nil && len(out) < maxContextAddrs && !d.Port.Guest(m.Node) {
			add(addr)
		}
	}
	if v := d.VIP(); v.IsValid() {
		add(net.JoinHostPort(v.String(), strconv.Itoa(d.Config.Peer.Port)))
	}
	return out
}

// VoterAddrs lists the peer ports of other members that are alive and gossip that they vote.
func (d *Directory) VoterAddrs() (out []string) {
	for _, node := range d.gossipedVoters() {
		if at, err := d.Resolve(node); err == nil {
			out = append(out, at)
		}
	}
	return out[:min(len(out), maxListed)]
}

// GossipAddrs lists the gossip ports of the members that are alive, this host's first.
func (d *Directory) GossipAddrs() []string {
	out := []string{net.JoinHostPort(d.Addr.Load().String(), strconv.Itoa(d.Config.Gossip.Port))}
	for _, m := range d.Pool.Members() {
		if m.Status == gossip.Alive && m.Node != d.Config.Node {
			out = append(out, net.JoinHostPort(m.Addr, strconv.Itoa(m.Port)))
		}
	}
	return out[:min(len(out), maxListed)]
}

// JoinAddrs lists the gossip ports at which to look for members: those in the configuration, and
// those that mDNS shows as members of this cluster.
func (d *Directory) JoinAddrs(context.Context) []string {
	out := append([]string(nil), d.Live.Load().Join...)
	for _, e := range d.Announcements.Found() {
		if !d.IsOurAgent(e) || e.Name == d.Config.Node || e.Local {
			continue
		}
		if p, err := strconv.Atoi(e.Value(TextGossip)); err == nil && p > 0 && p < 65536 {
			out = append(out, net.JoinHostPort(e.Addr.String(), strconv.Itoa(p)))
		}
	}
	return out
}

// NoteMemberAddrs remembers the addresses of the enrolled members for IsMemberAddr. Others in the pool
// do not count: whoever has the gossip key can invent members, and would take the connections that
// the peer port reserves for the real ones.
func (d *Directory) NoteMemberAddrs() {
	now, known := map[string]bool{}, d.Roster().Trust()
	for _, m := range d.Pool.Members() {
		if _, ok := known.Member(m.Node); ok {
			now[m.Addr] = true
		}
	}
	if was := d.memberAddrs.Load(); was == nil || !maps.Equal(*was, now) {
		d.memberAddrs.Store(&now)
	}
}

// IsMemberAddr reports whether an IP address is that of an enrolled member. The peer port asks at
// every connection.
func (d *Directory) IsMemberAddr(ip string) bool {
	known := d.memberAddrs.Load()
	return known != nil && (*known)[ip]
}
