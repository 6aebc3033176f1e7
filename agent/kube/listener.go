package kube

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// Dial connects to an API server. A loopback address means the one on this host: with --bind-address that
// listens at another address alone, which the kernel then tells.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := dialer.DialContext(ctx, network, address)
	at, perr := netip.ParseAddrPort(strings.Replace(address, "localhost:", "127.0.0.1:", 1))
	if !errors.Is(err, syscall.ECONNREFUSED) || perr != nil || !at.Addr().IsLoopback() {
		return conn, err
	}
	for _, table := range []string{"/proc/self/net/tcp", "/proc/self/net/tcp6"} {
		f, ferr := os.Open(table)
		if ferr != nil {
			continue
		}
		bound := listener(f, at.Port())
		f.Close()
		if bound.IsValid() {
			return dialer.DialContext(ctx, network, netip.AddrPortFrom(bound, at.Port()).String())
		}
	}
	return nil, err
}

// listener returns the address at which a program listens on a port, from one of the kernel's tables; invalid =
// there is none. TLS then shows whether that is the API.
func listener(table io.Reader, port uint16) netip.Addr {
	const listens = "0A"
	lines := bufio.NewScanner(table)
	lines.Scan() // the heading
	for lines.Scan() {
		f := strings.Fields(lines.Text())
		if len(f) < 4 || f[3] != listens {
			break // those come first
		}
		host, p, _ := strings.Cut(f[1], ":")
		raw, err := hex.DecodeString(host)
		if n, _ := strconv.ParseUint(p, 16, 16); err != nil || uint16(n) != port || len(raw)%4 != 0 {
			continue
		}
		for i := 0; i < len(raw); i += 4 { // words in the order of this processor
			binary.NativeEndian.PutUint32(raw[i:], binary.BigEndian.Uint32(raw[i:]))
		}
		if a, ok := netip.AddrFromSlice(raw); ok && !a.IsUnspecified() {
			return a.Unmap()
		}
	}
	return netip.Addr{}
}
