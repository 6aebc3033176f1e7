package gate

import (
	"net"
	"syscall"
	"testing"
	"time"
)

func TestReserve(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	const address, priority = "127.0.0.1:6443", 5
	ports := []uint16{6443}
	listener, err := net.Listen("tcp", address)
	must(t, err)
	defer listener.Close()
	connects := func(priority int, timeout time.Duration) bool {
		dialer := net.Dialer{Timeout: timeout, Control: func(_, _ string, raw syscall.RawConn) error {
			return raw.Control(func(fd uintptr) {
				must(t, syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_PRIORITY, priority))
			})
		}}
		conn, err := dialer.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	}

	must(t, ReservePorts(ports, priority, time.Millisecond))
	must(t, ReservePorts(ports, priority, time.Hour))
	if connects(0, 300*time.Millisecond) {
		t.Error("another process connects")
	}
	if !connects(priority, time.Minute) {
		t.Error("the agent does not connect")
	}
	must(t, ReservePorts(ports, priority, 0))
	if !connects(0, time.Minute) {
		t.Error("the reservation has outlasted its end")
	}
	must(t, ReservePorts(ports, priority, time.Millisecond))
	if !connects(0, time.Minute) {
		t.Error("the kernel does not end the reservation")
	}
}
