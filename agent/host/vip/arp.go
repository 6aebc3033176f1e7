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
	noLease            bool // it has noLeaseMark
}

// noLeaseMark follows the ARP packet, where Ethernet pads a frame. It says that the frame is about a host that has the
// address without the lease, and is no evidence of a master. Other systems ignore it.
const noLeaseMark = "relevo"

const (
	opRequest = 1
	opReply   = 2
	etherARP  = 0x0806
	frameSize = 14 + 28
)

var broadcast = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

func (f frame) encode() []byte {
	b := make([]byte, 0, frameSize+len(noLeaseMark))
	b = append(b, f.dst...)
	b = append(b, f.src...)
	b = binary.BigEndian.AppendUint16(b, etherARP)
	b = binary.BigEndian.AppendUint16(b, 1)      // Ethernet
	b = binary.BigEndian.AppendUint16(b, 0x0800) // IPv4
	b = append(b, 6, 4)
	b = binary.BigEndian.AppendUint16(b, f.op)
	b = append(b, f.senderHW...)
	b = append(b, f.senderIP.AsSlice()...)
	b = append(b, f.targetHW...)
	b = append(b, f.targetIP.AsSlice()...)
	if f.noLease {
		b = append(b, noLeaseMark...)
	}
	return b
}

var errNotARP = errors.New("not an ARP packet for IPv4 over Ethernet")

func decode(b []byte) (frame, error) {
	if len(b) < frameSize || binary.BigEndian.Uint16(b[12:]) != etherARP {
		return frame{}, errNotARP
	}
	p := b[14:]
	if binary.BigEndian.Uint16(p) != 1 || binary.BigEndian.Uint16(p[2:]) != 0x0800 || p[4] != 6 || p[5] != 4 {
		return frame{}, errNotARP
	}
	return frame{
		dst: net.HardwareAddr(b[0:6]), src: net.HardwareAddr(b[6:12]), op: binary.BigEndian.Uint16(p[6:]),
		senderHW: net.HardwareAddr(p[8:14]), senderIP: netip.AddrFrom4([4]byte(p[14:18])),
		targetHW: net.HardwareAddr(p[18:24]), targetIP: netip.AddrFrom4([4]byte(p[24:28])),
		noLease: bytes.HasPrefix(b[frameSize:], []byte(noLeaseMark)),
	}, nil
}

// showsOwner reports whether the frame answers a probe for ip, or announces it. What a host says to a single neighbour
// does not count, since the kernel of a standby that has borrowed the address says the same.
func (f frame) showsOwner(ip netip.Addr) bool {
	toNeighbour := f.targetIP != ip && (f.targetIP.IsGlobalUnicast() || f.targetIP.IsLinkLocalUnicast())
	return f.senderIP == ip && !f.noLease && !toNeighbour
}

// probeFrame asks which host has ip without claiming it: the sender's address is zero, so that
// no table changes (RFC 5227, 1.1).
func probeFrame(hw net.HardwareAddr, ip netip.Addr) frame {
	return frame{broadcast, hw, opRequest, hw, make(net.HardwareAddr, 6), netip.IPv4Unspecified(), ip, false}
}

// announcementFrame tells the neighbours that ip is at hw (RFC 5227, 2.3). reply selects the
// other of the two forms, because some stacks learn only from one of them.
func announcementFrame(hw net.HardwareAddr, ip netip.Addr, reply bool) frame {
	f := frame{broadcast, hw, opRequest, hw, make(net.HardwareAddr, 6), ip, ip, false}
	if reply {
		f.op, f.targetHW = opReply, hw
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

// openARP opens a socket on a link. The caller closes it.
func (a *Address) openARP(ctx context.Context, l netlink.Link) (*arpSocket, error) {
	hw := l.Attrs().HardwareAddr
	if len(hw) != 6 {
		return nil, fmt.Errorf("interface %s has no Ethernet address", l.Attrs().Name)
	}
	fd, back, err := a.sockets.lend(ctx)
	if err != nil {
		return nil, err
	}
	if err := bind(fd, l.Attrs().Index); err != nil {
		back()
		return nil, fmt.Errorf("listen on %s: %w", l.Attrs().Name, err)
	}
	return &arpSocket{fd, back, hw, l.Attrs().Index}, nil
}

func htons(v uint16) uint16 { return v<<8 | v>>8 } // Linux runs little-endian on every board we ship for

func (s *arpSocket) close() { s.giveBack() }

func (s *arpSocket) send(f frame) error {
	sa := &unix.SockaddrLinklayer{Protocol: htons(etherARP), Ifindex: s.index, Halen: 6}
	copy(sa.Addr[:], f.dst)
	return unix.Sendto(s.fd, f.encode(), 0, sa)
}

// listen waits for a packet that matches, and returns the address of its sender.
func (s *arpSocket) listen(ctx context.Context, limit time.Duration, match func(frame) bool) (net.HardwareAddr, error) {
	end := time.Now().Add(limit)
	buf := make([]byte, 256)
	for {
		left := time.Until(end)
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
