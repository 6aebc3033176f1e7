// Package ports reserves TCP ports for servers that start later, restart, or are meant to be absent.
package ports

import (
	"fmt"
	"syscall"
	"testing"
)

// Reserve returns a port that the kernel assigns to nobody else until this process ends. Connections to it are refused
// until a server asks for it by number. That needs SO_REUSEADDR, which Go sets on every listener.
// The UDP port of that number is free now, as gossip needs it, but is not reserved.
func Reserve() (int, error) {
	for {
		_, port, err := bind(syscall.SOCK_STREAM, 0) // The socket stays open, and never listens.
		if err != nil {
			return 0, fmt.Errorf("reserve a TCP port: %w", err)
		}
		udp, _, err := bind(syscall.SOCK_DGRAM, port)
		if err == nil {
			return port, syscall.Close(udp)
		}
		if err != syscall.EADDRINUSE {
			return 0, fmt.Errorf("try UDP port %d: %w", port, err)
		}
	}
}

// bind returns a socket that is bound on all addresses, and its port.
func bind(kind, wanted int) (socket, port int, err error) {
	socket, err = syscall.Socket(syscall.AF_INET, kind|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, 0, err
	}
	err = syscall.Bind(socket, &syscall.SockaddrInet4{Port: wanted})
	if err == nil {
		// Set before Bind, the option would let this socket share the port of another.
		err = syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	}
	var address syscall.Sockaddr
	if err == nil {
		address, err = syscall.Getsockname(socket)
	}
	if err != nil {
		syscall.Close(socket)
		return 0, 0, err
	}
	return socket, address.(*syscall.SockaddrInet4).Port, nil
}

// Must is [Reserve] for a test.
func Must(t testing.TB) int {
	t.Helper()
	port, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// Loopback returns 127.0.0.1 with a reserved port.
func Loopback(t testing.TB) string {
	t.Helper()
	return fmt.Sprint("127.0.0.1:", Must(t))
}
