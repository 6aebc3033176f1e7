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

// A client that watches sends nothing, so it does not notice that the other end of its connection is gone. The next
// master sends it a segment from the virtual IP. The client answers with what it expects, the kernel of the new master
// knows no such connection and resets it, and the client connects again.
//
// The segment is a SYN-ACK. Connection tracking lets that pass whatever its numbers are, and not a bare ACK, so only
// it gets through the address translation of a pod. It leaves by a raw socket: so the kernel finds the way, also
// to clients and pods on this host.

// Clients handles the connections to the API at the virtual IP.
type Clients struct {
	api         netip.AddrPort
	service     string
	connections sockets.Cache
}

// NewClients makes a Clients for the API at an address. For service, see Config.Service.
func NewClients(api netip.AddrPort, service string) *Clients {
	return &Clients{api: api, service: service, connections: sockets.Cache{Port: api.Port()}}
}

// Connected lists the other ends of these connections, sorted. This host's own clients are left out: they end with it.
// Only one goroutine may call it.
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

// Prodder makes clients of an earlier master connect again. That does no harm to a connection that works.
type Prodder interface {
	Prod(clients []netip.AddrPort) error
	Close() error
}

// Prodder opens the socket, or has the service do so.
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

// openRaw opens a socket that sends packets of IPv4 as they are, and receives none.
func openRaw() (int, error) {
	return unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_RAW)
}

type prodder struct {
	fd  int
	api netip.AddrPort
}

func (p prodder) Close() error { return unix.Close(p.fd) }

func (p prodder) Prod(clients []netip.AddrPort) (last error) {
	for _, to := range clients {
		if !to.Addr().Is4() {
			continue
		}
		send := func() error {
			return unix.Sendto(p.fd, synAck(p.api, to), 0, &unix.SockaddrInet4{Addr: to.Addr().As4()})
		}
		err := send()
		if errors.Is(err, unix.EAGAIN) { // the link is slower than this loop
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLOUT}}, 10)
			err = send()
		}
		if err != nil {
			last = fmt.Errorf("send to %v: %w", to, err)
		}
	}
	return last
}

// synAck returns the packet. The kernel fills in the length, the ID and the checksum of its IP header.
func synAck(from, to netip.AddrPort) []byte {
	b := slices.Concat([]byte{0x45, 0, 0, 0, 0, 0, 0, 0, 64, unix.IPPROTO_TCP, 0, 0}, from.Addr().AsSlice(), to.Addr().AsSlice())
	b = binary.BigEndian.AppendUint16(b, from.Port())
	b = binary.BigEndian.AppendUint16(b, to.Port())
	b = binary.BigEndian.AppendUint64(b, rand.Uint64()) // the two numbers
	b = append(b, 5<<4, 0x12, 0xff, 0xff, 0, 0, 0, 0)
	sum := uint32(unix.IPPROTO_TCP + 20) // with the addresses that is the pseudo header
	for i := 12; i < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	sum = sum>>16 + sum&0xffff
	binary.BigEndian.PutUint16(b[36:], ^uint16(sum+sum>>16))
	return b
}
