package peer

import (
	"context"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A peer that loses its power sends no FIN. Keepalive detects that on an idle connection, the user
// timeout on one with unacknowledged data, both within 15 s. The user timeout also ends a
// connection whose reader took nothing for that long; the worst known stall of an SD card is half
// of it.
const userTimeout = 15 * time.Second

var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 6 * time.Second, Interval: 3 * time.Second, Count: 3}

// setTimeouts sets these options on a TCP connection. If the kernel refuses them, the callers' own
// time limits still hold.
func setTimeouts(c net.Conn) {
	t, ok := c.(*net.TCPConn)
	if !ok {
		return
	}
	t.SetKeepAliveConfig(keepAlive)
	if raw, err := t.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) {
			unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(userTimeout.Milliseconds()))
		})
	}
}

// stalled reports whether the other host has failed to acknowledge what was sent on a plain connection. A kernel
// acknowledges at once, however busy its host is: so that host is off, or the network loses packets.
func stalled(c net.Conn) bool {
	t, ok := c.(*net.TCPConn)
	if !ok {
		other, ok := c.(interface{ Stalled() bool })
		return !ok || other.Stalled()
	}
	repeats := true // also if the kernel does not tell
	if raw, err := t.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) {
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			repeats = err != nil || info.Retransmits > 0 || info.Probes > 0
		})
	}
	return repeats
}

// smallSegment fits every IPv4 path.
const smallSegment = 536

type smallPacketsKey struct{}

// InSmallPackets returns a context whose calls each take a new connection, on which both sides send only small packets. Such
// a call succeeds on a path that loses large ones.
func InSmallPackets(ctx context.Context) context.Context {
	return context.WithValue(ctx, smallPacketsKey{}, true)
}

// WantsSmallPackets tells PortConfig.Dial that it dials for [InSmallPackets].
func WantsSmallPackets(ctx context.Context) bool { return ctx.Value(smallPacketsKey{}) != nil }

// dialTCP is the default of PortConfig.Dial.
func dialTCP(ctx context.Context, network, addr string) (net.Conn, error) {
	var d net.Dialer
	if WantsSmallPackets(ctx) {
		d.Control = func(_, _ string, raw syscall.RawConn) (err error) {
			// Before the connection is made, so that the other side is told.
			set := func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, smallSegment) }
			if failed := raw.Control(set); failed != nil {
				return failed
			}
			return err
		}
	}
	return d.DialContext(ctx, network, addr)
}
