package avahi

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"
)

// resolveLimit gives a device on Wi-Fi time for two questions.
const resolveLimit = time.Second

// Resolve asks the LAN of the address from for a host label, and returns the first IPv4 address that answers, or the
// zero Addr. It is a one-shot query (RFC 6762, 5.1), so it needs no responder on this host.
func Resolve(ctx context.Context, from netip.Addr, label string) (netip.Addr, error) {
	conn, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0)))
	if err != nil {
		return netip.Addr{}, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, resolveLimit)
	defer cancel()
	name := foldName(label) + ".local."
	query, err := new(dns.Msg).SetQuestion(name, dns.TypeA).Pack()
	packet := make([]byte, dns.DefaultMsgSize)
	for err == nil && ctx.Err() == nil {
		_, err = conn.WriteToUDP(query, &mdnsGroup)
		conn.SetReadDeadline(time.Now().Add(resolveLimit / 2))
		size, _ := conn.Read(packet) // Without an answer it is empty.
		var response dns.Msg
		if response.Unpack(packet[:size]) != nil {
			continue
		}
		for _, record := range response.Answer {
			if a, ok := record.(*dns.A); ok && foldName(a.Hdr.Name) == name {
				addr, _ := netip.AddrFromSlice(a.A.To4())
				return addr, nil
			}
		}
	}
	return netip.Addr{}, err
}
