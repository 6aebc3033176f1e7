package peer

import (
	"net"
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
