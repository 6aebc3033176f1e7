package vip

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/host/sockets"
)

// A client with an open watch sends nothing, so it does not notice that the master at the other end is gone. The next
// master therefore "prods" it with a TCP segment from the virtual IP. The client answers with an ACK, the new master's
// kernel knows no such connection and resets it, and the client reconnects.
//
// The segment is a SYN-ACK. Connection tracking lets that pass with any sequence numbers, unlike a bare ACK, so only a
// SYN-ACK gets through the NAT in front of a pod. It is sent through a raw IP socket, so that the kernel routes it,
// also to clients and pods on this host.

// Clients handles the connections to the API at the virtual IP.
type Clients struct {
	api         netip.AddrPort
	service     string
	connections sockets.Cache
}

// NewClients returns a Clients for the API at the given address and port. For service, see [Config.SocketService].
func NewClients(api netip.AddrPort, service string) *Clients {
	return &Clients{api: api, service: service, connections: sockets.Cache{Port: api.Port()}}
}

// Connected returns the addresses of the clients that are connected to the API at the virtual IP, sorted. This host's
// own clients are left out, because they are lost together with it. Only one goroutine may call Connected.
func (c *Clients) Connected() (clients []netip.AddrPort, err error) {
	list, err := c.connections.Established()
	for _, s := range list {
		if s.Local == c.api && s.Remote.Addr() != c.api.Addr() {
			clients = append(clients, s.Remote)
		}
	}
	slices.SortStableFunc(clients, netip.AddrPort.Compare)
	return clients, err
}

// Prodder makes the clients of an earlier master reconnect. Prodding does no harm to a connection that works.
type Prodder interface {
	Prod(clients []netip.AddrPort) error
	Close() error
}

// Prodder returns a sender of the TCP segments that make the clients of an earlier master reconnect. That needs a raw
// socket. If this process may not open one, it requests it from relevo-packet.socket.
func (c *Clients) Prodder(ctx context.Context) (Prodder, error) {
	fd, err := openRaw()
	if err != nil && c.service != "" {
		fd, err = requestSocket(ctx, c.service, rawSocket)
	}
	if err != nil {
		return nil, fmt.Errorf("open a raw socket: %w", err)
	}
	return prodder{fd, c.api}, nil
}

// openRaw opens a socket that sends complete IPv4 packets, and receives nothing.
func openRaw() (int, error) {
	return unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_RAW)
}

type prodder struct {
	fd  int
	api netip.AddrPort
}

func (p prodder) Close() error { return unix.Close(p.fd) }

// Prod sends a SYN-ACK from the API's address to each IPv4 client. A client that was connected to an earlier master
// answers, gets a reset from this host's kernel, and reconnects. It continues after a failure, and returns the last
// error.
func (p prodder) Prod(clients []netip.AddrPort) (lastErr error) {
	for _, client := range clients {
		if !client.Addr().Is4() {
			continue
		}
		send := func() error {
			return unix.Sendto(p.fd, synAck(p.api, client), 0, &unix.SockaddrInet4{Addr: client.Addr().As4()})
		}
		err := send()
		if errors.Is(err, unix.EAGAIN) { // the link is slower than this loop
			const timeoutMillis = 10
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLOUT}}, timeoutMillis)
			err = send()
		}
		if err != nil {
			lastErr = fmt.Errorf("send to %v: %w", client, err)
		}
	}
	return lastErr
}

// synAck returns an IPv4 packet with a TCP SYN-ACK and random sequence numbers. The kernel fills in the length, the ID
// and the checksum of the IP header.
func synAck(from, to netip.AddrPort) []byte {
	const (
		addressesOffset = 12 // in the IP header
		tcpHeaderBytes  = 20
		checksumOffset  = 36 // of TCP's checksum, from the start of the packet
	)
	// IPv4 without options, with a TTL of 64.
	packet := slices.Concat([]byte{0x45, 0, 0, 0, 0, 0, 0, 0, 64, unix.IPPROTO_TCP, 0, 0}, from.Addr().AsSlice(), to.Addr().AsSlice())
	packet = binary.BigEndian.AppendUint16(packet, from.Port())
	packet = binary.BigEndian.AppendUint16(packet, to.Port())
	packet = binary.BigEndian.AppendUint64(packet, rand.Uint64()) // the sequence and acknowledgement numbers
	packet = append(packet, 5<<4, 0x12, 0xff, 0xff, 0, 0, 0, 0)   // header length, SYN|ACK, window, checksum, urgent pointer
	sum := uint32(unix.IPPROTO_TCP + tcpHeaderBytes)              // together with the addresses, this is the pseudo header
	for i := addressesOffset; i < len(packet); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(packet[i:]))
	}
	sum = sum>>16 + sum&0xffff
	binary.BigEndian.PutUint16(packet[checksumOffset:], ^uint16(sum+sum>>16))
	return packet
}
