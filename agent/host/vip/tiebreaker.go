package vip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/avahi/lan"
)

// Mark tells the standby of a pair why its master asks the tiebreaker. It travels as the target's hardware address, which
// has no meaning in a request.
type Mark string

// The marks. A claim is that of rule P3 in package lease, and a trial shows that one would be heard.
const (
	Unmarked Mark = "\x00\x00\x00\x00\x00\x00"
	Claim    Mark = "rlvo-c"
	Trial    Mark = "rlvo-t"
)

// Station is a host on the link.
type Station struct {
	Addr     netip.Addr       `json:"addr,omitzero"`
	Hardware net.HardwareAddr `json:"hardware,omitempty"`
}

// Overheard is what a [Line] has received.
type Overheard struct{ Tiebreaker, Claim, Trial bool }

// Line asks the tiebreaker of a pair by ARP, and hears the other host do so. The kernel queues what arrives, so no method
// but Aim blocks, and nothing wakes the agent. Its methods are called one at a time.
type Line struct {
	socket     *arpSocket
	own        Station
	tiebreaker netip.Addr
}

// OpenLine returns a Line that has no link yet. It may wait for the service at SocketPath.
func OpenLine(ctx context.Context) (*Line, error) {
	fd, err := openSocket()
	if err != nil {
		if fd, err = requestSocket(ctx, SocketPath, packetSocket); err != nil {
			return nil, noSocketError{err}
		}
	}
	return &Line{socket: &arpSocket{fd: fd}}, nil
}

// Close frees the socket.
func (l *Line) Close() error { return unix.Close(l.socket.fd) }

// Aim binds the Line to the link that has the address own. It returns this host there, and the tiebreaker, which is the
// link's gateway if the given one is zero.
func (l *Line) Aim(own, tiebreaker netip.Addr) (Station, netip.Addr, error) {
	addrs, err := lan.Addresses()
	if err != nil {
		return Station{}, tiebreaker, err
	}
	i := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return toAddr(a.IP) == own })
	if i < 0 {
		return Station{}, tiebreaker, fmt.Errorf("no interface has the address %v", own)
	}
	link, err := netlink.LinkByIndex(addrs[i].LinkIndex)
	if err != nil {
		return Station{}, tiebreaker, err
	}
	attrs := link.Attrs()
	if !tiebreaker.IsValid() {
		routers := defaultRouters(link)
		if len(routers) == 0 {
			return Station{}, tiebreaker, fmt.Errorf("%s has no gateway", attrs.Name)
		}
		tiebreaker = routers[0]
	}
	switch {
	case len(attrs.HardwareAddr) != 6:
		return Station{}, tiebreaker, fmt.Errorf("%s has no Ethernet address", attrs.Name)
	case !addrs[i].Contains(tiebreaker.AsSlice()):
		return Station{}, tiebreaker, fmt.Errorf("%v is not in the network of %s", tiebreaker, attrs.Name)
	case l.socket.index != attrs.Index:
		if err := bind(l.socket.fd, attrs.Index); err != nil {
			return Station{}, tiebreaker, fmt.Errorf("listen on %s: %w", attrs.Name, err)
		}
		l.socket.index = attrs.Index
	}
	l.own = Station{own, attrs.HardwareAddr}
	l.tiebreaker = tiebreaker
	return l.own, tiebreaker, nil
}

// Ask sends the tiebreaker a request. A marked one also goes to the partner alone, since Wi-Fi loses broadcasts. A failure
// needs no report: no answer comes.
func (l *Line) Ask(mark Mark, partner Station) {
	if !l.tiebreaker.IsValid() {
		return
	}
	request := requestFrame(l.own.Hardware, l.own.Addr, l.tiebreaker)
	request.targetHW = net.HardwareAddr(mark)
	_ = l.socket.send(request)
	if mark != Unmarked && len(partner.Hardware) == 6 && partner.Addr.Is4() {
		request.dst = partner.Hardware
		request.targetIP = partner.Addr
		_ = l.socket.send(request)
	}
}

// Drain returns what has arrived since its last call. If the kernel has dropped a frame, which may have been a claim, the
// tiebreaker's answer does not count.
func (l *Line) Drain(partner Station) (heard Overheard) {
	var buf [64]byte
	for {
		n, _, err := unix.Recvfrom(l.socket.fd, buf[:], 0)
		if errors.Is(err, unix.ENETDOWN) { // it comes once, and frames may be behind it
			continue
		}
		if err != nil {
			break
		}
		switch f, err := decode(buf[:n]); {
		case err != nil:
		case f.op == opReply && f.senderIP == l.tiebreaker && f.targetIP == l.own.Addr:
			heard.Tiebreaker = true
		case f.op == opRequest && f.senderIP == partner.Addr:
			heard.Claim = heard.Claim || bytes.Equal(f.targetHW, []byte(Claim))
			heard.Trial = heard.Trial || bytes.Equal(f.targetHW, []byte(Trial))
		}
	}
	stats, err := unix.GetsockoptTpacketStats(l.socket.fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
	heard.Tiebreaker = heard.Tiebreaker && err == nil && stats.Drops == 0
	return heard
}
