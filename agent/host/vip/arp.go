package vip

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// frame is an Ethernet frame with an ARP packet for IPv4 (RFC 826).
type frame struct {
	dst, src           net.HardwareAddr
	op                 uint16
	senderHW, targetHW net.HardwareAddr
	senderIP, targetIP netip.Addr
	unleased           bool // the frame carries unleasedMark
}

// unleasedMark may follow the ARP packet, in the padding of the Ethernet frame. It says that the frame is about a host
// that has the address without the lease, so the frame is no evidence of a master. Other systems ignore it.
const unleasedMark = "relevo"

const (
	opRequest = 1
	opReply   = 2
	etherARP  = 0x0806
	frameSize = 14 + 28 // Ethernet header and ARP packet

	hardwareEthernet = 1      // ARP's hardware type
	protocolIPv4     = 0x0800 // ARP's protocol type
)

var broadcast = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// encode returns the frame as it is sent on the wire. relevo's own unleasedMark, if the frame has it, follows the ARP
// packet as padding.
func (f frame) encode() []byte {
	b := make([]byte, 0, frameSize+len(unleasedMark))
	b = append(b, f.dst...)
	b = append(b, f.src...)
	b = binary.BigEndian.AppendUint16(b, etherARP)
	b = binary.BigEndian.AppendUint16(b, hardwareEthernet)
	b = binary.BigEndian.AppendUint16(b, protocolIPv4)
	b = append(b, 6, 4) // the lengths of an Ethernet and an IPv4 address
	b = binary.BigEndian.AppendUint16(b, f.op)
	b = append(b, f.senderHW...)
	b = append(b, f.senderIP.AsSlice()...)
	b = append(b, f.targetHW...)
	b = append(b, f.targetIP.AsSlice()...)
	if f.unleased {
		b = append(b, unleasedMark...)
	}
	return b
}

var errNotARP = errors.New("not an ARP packet for IPv4 over Ethernet")

// decode parses an Ethernet frame with an ARP packet for IPv4, and returns errNotARP for any other. The hardware
// addresses in the result point into raw.
func decode(raw []byte) (frame, error) {
	if len(raw) < frameSize || binary.BigEndian.Uint16(raw[12:]) != etherARP {
		return frame{}, errNotARP
	}
	arp := raw[14:]
	if binary.BigEndian.Uint16(arp) != hardwareEthernet || binary.BigEndian.Uint16(arp[2:]) != protocolIPv4 || arp[4] != 6 || arp[5] != 4 {
		return frame{}, errNotARP
	}
	return frame{
		dst: net.HardwareAddr(raw[0:6]), src: net.HardwareAddr(raw[6:12]), op: binary.BigEndian.Uint16(arp[6:]),
		senderHW: net.HardwareAddr(arp[8:14]), senderIP: netip.AddrFrom4([4]byte(arp[14:18])),
		targetHW: net.HardwareAddr(arp[18:24]), targetIP: netip.AddrFrom4([4]byte(arp[24:28])),
		unleased: bytes.HasPrefix(raw[frameSize:], []byte(unleasedMark)),
	}, nil
}

// showsOwner reports whether the frame is evidence that its sender is a master with the address ip. The frame must give
// ip as its sender's address, as the answer to a probe and an announcement do. Two kinds of such frames are no
// evidence, because a host that has ip without the lease sends them, too: those that carry unleasedMark, and ordinary
// ARP whose target is a neighbour's unicast address.
func (f frame) showsOwner(ip netip.Addr) bool {
	toNeighbour := f.targetIP != ip && (f.targetIP.IsGlobalUnicast() || f.targetIP.IsLinkLocalUnicast())
	return f.senderIP == ip && !f.unleased && !toNeighbour
}

// probeFrame returns a request that asks which host has ip, without claiming it: the sender's IP address is zero, so
// that no ARP table changes (RFC 5227, 1.1).
func probeFrame(hw net.HardwareAddr, ip netip.Addr) frame {
	return requestFrame(hw, netip.IPv4Unspecified(), ip)
}

// requestFrame returns a broadcast in which sender, at hw, asks which host has target.
func requestFrame(hw net.HardwareAddr, sender, target netip.Addr) frame {
	return frame{
		dst: broadcast, src: hw, op: opRequest,
		senderHW: hw, senderIP: sender,
		targetHW: make(net.HardwareAddr, 6), targetIP: target,
	}
}

// announcementFrame returns a gratuitous ARP frame that says that ip is at hw (RFC 5227, 2.3). reply selects the form
// of an ARP reply instead of a request, because some stacks learn from only one of the two.
func announcementFrame(hw net.HardwareAddr, ip netip.Addr, reply bool) frame {
	f := requestFrame(hw, ip, ip)
	if reply {
		f.op = opReply
		f.targetHW = hw
	}
	return f
}

// arpSocket sends and receives ARP on one link.
type arpSocket struct {
	fd       int
	giveBack func()
	hw       net.HardwareAddr
	index    int
}

// openARP borrows a packet socket from the pool, and binds it to link. The caller must close it, which returns it to
// the pool.
func (a *Address) openARP(ctx context.Context, link netlink.Link) (*arpSocket, error) {
	hw := link.Attrs().HardwareAddr
	if len(hw) != 6 {
		return nil, fmt.Errorf("interface %s has no Ethernet address", link.Attrs().Name)
	}
	fd, giveBack, err := a.sockets.lend(ctx)
	if err != nil {
		return nil, err
	}
	if err := bind(fd, link.Attrs().Index); err != nil {
		giveBack()
		return nil, fmt.Errorf("listen on %s: %w", link.Attrs().Name, err)
	}
	return &arpSocket{fd: fd, giveBack: giveBack, hw: hw, index: link.Attrs().Index}, nil
}

// htons converts v to network byte order. All architectures that relevo is built for are little-endian.
func htons(v uint16) uint16 { return v<<8 | v>>8 }

func (s *arpSocket) close() { s.giveBack() }

func (s *arpSocket) send(f frame) error {
	sa := &unix.SockaddrLinklayer{Protocol: htons(etherARP), Ifindex: s.index, Halen: 6}
	copy(sa.Addr[:], f.dst)
	return unix.Sendto(s.fd, f.encode(), 0, sa)
}

// listen waits for an ARP frame for which match is true, and returns its sender's hardware address. It returns nil, nil
// if none arrives within limit.
func (s *arpSocket) listen(ctx context.Context, limit time.Duration, match func(frame) bool) (net.HardwareAddr, error) {
	deadline := time.Now().Add(limit)
	buf := make([]byte, 256)
	for {
		left := time.Until(deadline)
		if left <= 0 {
			return nil, nil
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(s.fd), Events: unix.POLLIN}}, max(1, int(left.Milliseconds())))
		if err != nil && !errors.Is(err, unix.EINTR) {
			return nil, err
		}
		if n == 0 {
			continue
		}
		n, _, err = unix.Recvfrom(s.fd, buf, 0)
		if err != nil {
			continue
		}
		if f, err := decode(buf[:n]); err == nil && match(f) {
			return bytes.Clone(f.senderHW), nil
		}
	}
}
