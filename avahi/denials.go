package avahi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// A resolver asks for both A and AAAA, and waits for the second answer until it times out, unless the owner of the name
// says that there is none (RFC 6762, 6.1). avahi-daemon never does, so a socket beside it gives those answers.

// denials returns an NSEC record for each host, which lists the types that it has. It leaves out the system's own label,
// to which another program may give further addresses.
func denials(hosts records, system string) records {
	rs := records{}
	for name, addresses := range hosts {
		if name == system+".local." || len(addresses) == 0 {
			continue
		}
		var types []uint16
		for _, record := range addresses {
			types = append(types, record.Header().Rrtype)
		}
		slices.Sort(types)
		header := dns.RR_Header{Name: name, Rrtype: dns.TypeNSEC, Class: dns.ClassINET | flushBit, Ttl: hostTTL}
		rs.add(&dns.NSEC{Hdr: header, NextDomain: name, TypeBitMap: slices.Compact(types)})
	}
	return rs
}

// syncDenier has the negative answers given while avahi-daemon announces a host label.
func (d *daemon) syncDenier(ctx context.Context) {
	held, _ := d.announcements.currentHosts()
	if !d.running || len(held) == 0 {
		d.denier.stop()
		return
	}
	if !maps.Equal(held, d.denied) {
		d.denied = held
		d.denials.Store(new(denials(addressRecords(asLists(held)), systemLabel())))
	}
	d.denier.start(ctx, func(ctx context.Context) {
		network := d.cfg.mdns
		if network == nil {
			network = grandcat{}
		}
		if err := network.deny(ctx, func() records { return *d.denials.Load() }); err != nil {
			d.cfg.Log.Warn("host names resolve slowly on some devices; is disallow-other-stacks set in avahi-daemon.conf?", "err", err)
		}
	})
}

func (grandcat) deny(ctx context.Context, current func() records) error {
	conn, err := listenBesideAvahi()
	if err != nil {
		return fmt.Errorf("listen for multicast DNS beside avahi-daemon: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	const maxInterfaces = 64
	packet := make([]byte, maxPacketSize)
	control := make([]byte, unix.CmsgSpace(unix.SizeofInet4Pktinfo))
	lastAnswered := map[string]map[string]time.Time{} // by interface
	for {
		n, controlSize, _, from, err := conn.ReadMsgUDPAddrPort(packet, control)
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			sleep(ctx, probeAnswerInterval) // do not spin
			continue
		}
		rs := current()
		arrival := control[:controlSize] // names the interface, and so sends the answer back through it
		last := lastAnswered[string(arrival)]
		if last == nil || len(last) > 2*len(rs) {
			if len(lastAnswered) >= maxInterfaces { // those of pods come and go
				clear(lastAnswered)
			}
			last = map[string]time.Time{}
			lastAnswered[string(arrival)] = last
		}
		legacy := from.Port() != mdnsPort
		to := mdnsGroup.AddrPort()
		if legacy {
			to = from
		}
		if response := rs.answer(packet[:n], legacy, last, time.Now()); response != nil {
			conn.WriteMsgUDPAddrPort(response, arrival, netip.AddrPortFrom(to.Addr().Unmap(), to.Port())) // the client asks again
		}
	}
}

// onlyQueries is a socket filter, so that the responses on a busy LAN wake nobody. It sees the 8 bytes of UDP's header, too.
var onlyQueries = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: 8 + 2},
	{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: responseBit, Jt: 1},
	{Code: unix.BPF_RET | unix.BPF_K, K: 8 + maxPacketSize},
	{Code: unix.BPF_RET | unix.BPF_K, K: 0},
}

// listenBesideAvahi opens a socket for the queries that avahi-daemon gets. It is bound to the group's address, which
// package net cannot do, since it would otherwise take avahi-daemon's unicast packets. It joins the group nowhere: Linux
// then gives it what arrives on the interfaces where avahi-daemon has joined.
func listenBesideAvahi() (*net.UDPConn, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), "mdns")
	defer file.Close()
	filter := unix.SockFprog{Len: uint16(len(onlyQueries)), Filter: &onlyQueries[0]}
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &filter),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_PKTINFO, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, 255), // RFC 6762, 11
		unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte(mdnsGroup.IP.To4()), Port: mdnsPort}))
	if err != nil {
		return nil, err
	}
	conn, err := net.FilePacketConn(file)
	if err != nil {
		return nil, err
	}
	return conn.(*net.UDPConn), nil
}
