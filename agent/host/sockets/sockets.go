// Package sockets asks the kernel for the TCP connections of a local port, and for the ports that are in use.
package sockets

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Socket is one end of a connection.
type Socket struct {
	Local, Remote netip.AddrPort
	Unsent        uint32 // bytes that the other end has not acknowledged; a FIN counts as one
	Orphan        bool   // its program has closed it, or has ended
	Inode         uint32
}

// States of TCP, as bits.
const (
	Established = 1 << 1
	Closing     = 1<<4 | 1<<9 | 1<<11 // FIN-WAIT-1, LAST-ACK, CLOSING: its own FIN is not acknowledged
	halfOpen    = 1 << 3              // SYN-RECV
	listening   = 1 << 10
)

// tcpDiagGetSock is the kernel's older request, which returns IPv4 and IPv6 together. SOCK_DIAG_BY_FAMILY would walk
// the table of all connections twice.
const tcpDiagGetSock = 18

// Of lists the sockets of a port that are in one of the states. The kernel does the choosing: a node has
// thousands of others.
func Of(port uint16, states uint32) (list []Socket, err error) {
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return nil, fmt.Errorf("list the connections of port %d: %w", port, err)
	}
	defer conn.Close()
	request := make([]byte, 60) // inet_diag_req
	binary.BigEndian.PutUint16(request[4:], port)
	binary.NativeEndian.PutUint32(request[52:], states)
	replies, err := conn.Execute(netlink.Message{Header: netlink.Header{Type: tcpDiagGetSock, Flags: netlink.Request | netlink.Dump}, Data: request})
	if err != nil {
		return nil, fmt.Errorf("list the connections of port %d: %w", port, err)
	}
	for _, r := range replies {
		if b := r.Data; len(b) >= 72 { // inet_diag_msg
			family, inode := b[0], binary.NativeEndian.Uint32(b[68:])
			list = append(list, Socket{
				Local:  end(family, b[8:], b[4:]),
				Remote: end(family, b[24:], b[6:]),
				Unsent: binary.NativeEndian.Uint32(b[60:]),
				Orphan: inode == 0,
				Inode:  inode,
			})
		}
	}
	return list, nil
}

// Listeners returns the addresses at which programs are known to listen on a port.
func Listeners(port uint16) (addresses []netip.Addr) {
	list, _ := Of(port, listening)
	for _, s := range list {
		addresses = append(addresses, s.Local.Addr().Unmap())
	}
	return addresses
}

// NotForwarded connects to an address of this host. It returns nil if that is refused, or if the other end is a
// socket of this host and on this port.
func NotForwarded(ctx context.Context, to netip.AddrPort) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", to.String())
	if errors.Is(err, unix.ECONNREFUSED) {
		return nil
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	all, err := Of(to.Port(), Established|halfOpen)
	from := conn.LocalAddr().(*net.TCPAddr).AddrPort()
	if err == nil && !slices.ContainsFunc(all, func(s Socket) bool { return s.Remote.Port() == from.Port() && s.Local == to }) {
		err = fmt.Errorf("%v is forwarded to another port or to a container", to)
	}
	return err
}

func end(family byte, address, port []byte) netip.AddrPort {
	ip := netip.AddrFrom16([16]byte(address)).Unmap()
	if family == unix.AF_INET {
		ip = netip.AddrFrom4([4]byte(address))
	}
	return netip.AddrPortFrom(ip, binary.BigEndian.Uint16(port))
}
