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
