package gate

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"
)

// listenAt returns a function that connects to a new listener.
func listenAt(t *testing.T, address netip.Addr) (try func() error) {
	l, err := net.Listen("tcp", netip.AddrPortFrom(address, 443).String())
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return func() error {
		conn, err := net.DialTimeout("tcp", l.Addr().String(), time.Minute)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}

func TestRefuse(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	lost := []netip.Addr{netip.MustParseAddr("127.0.0.7"), netip.IPv6Loopback()}
	server, client := connect(t, "127.0.0.7:80")
	must(t, RefuseConnections(lost, time.Hour))
	for _, address := range lost {
		if err := listenAt(t, address)(); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a connection to %v returns %v", address, err)
		}
	}
	if client.Write([]byte{1}); !arrives(server, time.Minute) {
		t.Error("an established connection is broken")
	}

	other := netip.MustParseAddr("127.0.0.8")
	try := listenAt(t, other)
	must(t, try())
	must(t, RefuseConnections([]netip.Addr{other}, 0)) // which the kernel would take for "never"
	for end := time.Now().Add(time.Minute); try() != nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the refusal does not end")
		}
	}
}
