package sockets

import (
	"encoding/binary"
	"net/netip"
	"os"
	"strconv"
	"strings"
)

// Bound is a server's socket: a TCP listener, or an unconnected UDP socket.
type Bound struct {
	At    netip.AddrPort
	UDP   bool
	Inode uint32
}

// Serving lists all TCP listeners, and the unconnected UDP sockets below port 1024. Most UDP sockets above that are
// clients.
func Serving() (all []Bound, err error) {
	listeners, err := List(0, listening)
	if err != nil {
		return nil, err
	}
	for _, s := range listeners {
		all = append(all, Bound{At: s.Local, Inode: s.Inode})
	}
	// UDP is read from /proc, because a kernel may lack the module that lists it over netlink.
	v4, err := os.ReadFile("/proc/net/udp")
	v6, _ := os.ReadFile("/proc/net/udp6") // IPv6 may be off.
	return append(all, parseUDP(string(v4)+string(v6))...), err
}

// parseUDP returns the unconnected sockets below port 1024 in a table in the format of /proc/net/udp or udp6.
func parseUDP(table string) (all []Bound) {
	const (
		localColumn  = 1
		remoteColumn = 2
		inodeColumn  = 9
	)
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		if len(fields) <= inodeColumn || !strings.HasSuffix(fields[remoteColumn], ":0000") {
			continue
		}
		// An address is printed as words of 32 bits, in this processor's byte order. Parse errors are
		// ignored, since the kernel prints only valid numbers.
		words, portText, _ := strings.Cut(fields[localColumn], ":")
		var bytes []byte
		for ; len(words) >= 8; words = words[8:] {
			word, _ := strconv.ParseUint(words[:8], 16, 32)
			bytes = binary.NativeEndian.AppendUint32(bytes, uint32(word))
		}
		address, _ := netip.AddrFromSlice(bytes)
		port, _ := strconv.ParseUint(portText, 16, 16)
		inode, _ := strconv.ParseUint(fields[inodeColumn], 10, 32)
		if port < 1024 {
			all = append(all, Bound{At: netip.AddrPortFrom(address.Unmap(), uint16(port)), UDP: true, Inode: uint32(inode)})
		}
	}
	return all
}
