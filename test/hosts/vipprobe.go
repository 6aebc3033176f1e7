package hosts

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// The probes of the virtual IP are frames to each host's hardware address, as from a client with a stale ARP entry.
var (
	vipBytes    = []byte(net.ParseIP(VIP).To4())
	switchBytes = []byte(net.ParseIP(SwitchIP).To4())
	probePort   = uint16Bytes(7) // below the ports of clients
)

func uint16Bytes(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }

// openBridge returns a packet socket for the frames to and from the bridge itself.
func (l *Lab) openBridge() (socket *os.File, err error) {
	err = l.Do(func() error {
		bridge, err := net.InterfaceByName("br0")
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}
		all := binary.NativeEndian.Uint16(uint16Bytes(unix.ETH_P_ALL))
		if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: bridge.Index}); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		socket = os.NewFile(uintptr(fd), bridge.Name)
		return nil
	})
	return socket, err
}

// probeVIP records who answers for the virtual IP. One socket gets all answers, so their order is the true one.
func (o *Observer) probeVIP(ctx context.Context, bridge *os.File, hosts []*Host) error {
	frame := make([]byte, 64)
	for ctx.Err() == nil {
		cutFrom := map[*Host][]string{}
		for _, h := range hosts {
			cutFrom[h] = h.lab.cutFrom(h)
			for _, probe := range vipProbes(hardwareAddress(h.number)) {
				// ENOBUFS: no host is connected.
				if _, err := bridge.Write(probe); err != nil && !errors.Is(err, unix.ENOBUFS) {
					return fmt.Errorf("probe the virtual IP on %s: %w", h.Name, err)
				}
			}
		}
		err := bridge.SetReadDeadline(time.Now().Add(probeEvery))
		for err == nil {
			var n int
			n, err = bridge.Read(frame)
			probe, now := answeredProbe(frame[:n]), time.Now()
			for _, h := range hosts {
				if probe == "" || !bytes.Equal(frame[6:12], hardwareAddress(h.number)) {
					continue
				}
				a := answer{host: h.Name, probe: probe, from: now, to: now}
				if probe == "TCP" && acceptsConnection(frame[:n]) {
					o.record(thePort, a)
				}
				a.cutFrom = cutFrom[h]
				o.record(theVIP, a)
			}
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("read the answers for the virtual IP: %w", err)
		}
	}
	return nil
}

// vipProbes returns an ARP request, a ping, and a SYN to the port of the API.
func vipProbes(to []byte) [][]byte {
	from := []byte(hardwareAddress(switchNumber))
	ip := func(protocol byte, payload []byte) []byte {
		const ttl = 1 // a host that routes must not pass it on
		header := slices.Concat([]byte{0x45, 0}, uint16Bytes(20+len(payload)), []byte{0, 0, 0, 0, ttl, protocol, 0, 0}, switchBytes, vipBytes)
		copy(header[10:], checksum(header))
		return slices.Concat(to, from, uint16Bytes(unix.ETH_P_IP), header, payload)
	}
	arp := slices.Concat(to, from, uint16Bytes(unix.ETH_P_ARP), []byte{0, 1, 8, 0, 6, 4, 0, 1}, from, switchBytes, make([]byte, 6), vipBytes)
	ping := []byte{8, 0, 0, 0, 0, 0, 0, 0}
	copy(ping[2:], checksum(ping))
	syn := slices.Concat(probePort, uint16Bytes(APIPort), make([]byte, 8), []byte{5 << 4, 2, 0xff, 0xff, 0, 0, 0, 0})
	copy(syn[16:], checksum(slices.Concat(switchBytes, vipBytes, uint16Bytes(unix.IPPROTO_TCP), uint16Bytes(len(syn)), syn)))
	return [][]byte{arp, ip(unix.IPPROTO_ICMP, ping), ip(unix.IPPROTO_TCP, syn)}
}

// answeredProbe returns the kind of probe that a frame from the virtual IP answers; "" = none.
func answeredProbe(frame []byte) string {
	if len(frame) < 42 {
		return ""
	}
	switch kind, p := binary.BigEndian.Uint16(frame[12:]), frame[14:]; {
	case kind == unix.ETH_P_ARP && p[7] == 2 && bytes.Equal(p[14:18], vipBytes):
		return "ARP"
	case kind != unix.ETH_P_IP || !bytes.Equal(p[12:16], vipBytes):
		return ""
	case p[9] == unix.IPPROTO_ICMP && p[20] == 0:
		return "ping"
	case p[9] == unix.IPPROTO_TCP && bytes.Equal(p[22:24], probePort):
		return "TCP"
	}
	return ""
}

// acceptsConnection tells a frame with a SYN from one with a reset.
func acceptsConnection(frame []byte) bool {
	const (
		flagsOffset = 14 + 20 + 13
		syn         = 0x02
	)
	return len(frame) > flagsOffset && frame[flagsOffset]&syn != 0
}

// checksum is that of RFC 1071, for an even number of bytes.
func checksum(data []byte) []byte {
	sum := 0
	for word := range slices.Chunk(data, 2) {
		sum += int(binary.BigEndian.Uint16(word))
		sum = sum&0xffff + sum>>16
	}
	return uint16Bytes(^sum)
}
