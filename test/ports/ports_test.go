package ports

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

// listenBriefly returns the address of a listener that is closed again.
func listenBriefly(t *testing.T, address string) string {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// collides reports whether one of many chosen addresses is chosen twice, or goes to another listener.
func collides(t *testing.T, choose func() string) bool {
	const count = 200
	chosen := map[string]bool{}
	for range count {
		chosen[choose()] = true
	}
	for range 3000 {
		if chosen[listenBriefly(t, "127.0.0.1:0")] {
			return true
		}
	}
	return len(chosen) < count
}

func TestNobodyElseGetsThePort(t *testing.T) {
	if collides(t, func() string { return Loopback(t) }) {
		t.Error("a reserved port was assigned again")
	}
	if !collides(t, func() string { return listenBriefly(t, "127.0.0.1:0") }) {
		t.Error("control: no port of a closed listener was assigned again")
	}
}

func TestServerComesAndGoes(t *testing.T) {
	address := Loopback(t)
	for range 2 {
		if _, err := net.Dial("tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("without a server: %v", err)
		}
		listenBriefly(t, address)
	}
}
