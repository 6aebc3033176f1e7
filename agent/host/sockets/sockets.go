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

// TCP states, as bits of the mask that [List] takes.
const (
	Established = 1 << 1
	Closing     = 1<<4 | 1<<9 | 1<<11 // FIN-WAIT-1, LAST-ACK, CLOSING: its own FIN is not acknowledged
	halfOpen    = 1 << 3              // SYN-RECV
	listening   = 1 << 10
)

// tcpDiagGetSock is the kernel's TCPDIAG_GETSOCK request, which returns IPv4 and IPv6 sockets together. The newer
// SOCK_DIAG_BY_FAMILY would walk the table of all connections twice.
const tcpDiagGetSock = 18

// List returns the TCP sockets on a local port that are in one of the states. Port 0 means any port. The kernel does the
// filtering, because a node has thousands of other sockets.
func List(port uint16, states uint32) (list []Socket, err error) {
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return nil, fmt.Errorf("list the connections of port %d: %w", port, err)
	}
	defer conn.Close()
	request := make([]byte, 60)                         // struct inet_diag_req
	binary.BigEndian.PutUint16(request[4:], port)       // idiag_sport
	binary.NativeEndian.PutUint32(request[52:], states) // idiag_states
	replies, err := conn.Execute(netlink.Message{Header: netlink.Header{Type: tcpDiagGetSock, Flags: netlink.Request | netlink.Dump}, Data: request})
	if err != nil {
		return nil, fmt.Errorf("list the connections of port %d: %w", port, err)
	}
	for _, reply := range replies {
		if msg := reply.Data; len(msg) >= 72 { // struct inet_diag_msg
			family := msg[0]
			inode := binary.NativeEndian.Uint32(msg[68:])
			list = append(list, Socket{
				Local:  parseEndpoint(family, msg[8:], msg[4:]),  // idiag_src, idiag_sport
				Remote: parseEndpoint(family, msg[24:], msg[6:]), // idiag_dst, idiag_dport
				Unsent: binary.NativeEndian.Uint32(msg[60:]),     // idiag_wqueue
				Orphan: inode == 0,
				Inode:  inode,
			})
		}
	}
	return list, nil
}

// Listeners returns the addresses at which programs listen on a TCP port. It returns none if the kernel cannot be asked.
func Listeners(port uint16) (addresses []netip.Addr) {
	list, _ := List(port, listening)
	for _, s := range list {
		addresses = append(addresses, s.Local.Addr().Unmap())
	}
	return addresses
}

// CheckNotForwarded checks that connections to an address and port of this host are not forwarded to another port or to a
// container. It connects, and returns nil if the connection is refused, or if its other end is a socket of this host at
// exactly that address and port.
func CheckNotForwarded(ctx context.Context, to netip.AddrPort) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", to.String())
	if errors.Is(err, unix.ECONNREFUSED) {
		return nil
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	all, err := List(to.Port(), Established|halfOpen)
	from := conn.LocalAddr().(*net.TCPAddr).AddrPort()
	if err == nil && !slices.ContainsFunc(all, func(s Socket) bool { return s.Remote.Port() == from.Port() && s.Local == to }) {
		err = fmt.Errorf("%v is forwarded to another port or to a container", to)
	}
	return err
}

// parseEndpoint decodes an address and a port of an inet_diag_msg.
func parseEndpoint(family byte, address, port []byte) netip.AddrPort {
	ip := netip.AddrFrom16([16]byte(address)).Unmap()
	if family == unix.AF_INET {
		ip = netip.AddrFrom4([4]byte(address))
	}
	return netip.AddrPortFrom(ip, binary.BigEndian.Uint16(port))
}
