package gossip

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
)

func TestPortTaken(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	port := other.Addr().(*net.TCPAddr).Port
	p, err := New(Config{Node: "a", BindAddr: "127.0.0.1", Port: port, Keys: [][]byte{make([]byte, 32)}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Run(t.Context()); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("`sudo ss -tulpn sport = :%d`", port)) || strings.Contains(err.Error(), "MetalLB") {
		t.Errorf("a port that is taken: %v", err)
	}
	if got := portAdvice(syscall.EADDRINUSE, 7946); !strings.Contains(got, "MetalLB's speaker and Docker swarm") || !strings.Contains(got, "`port: 7945`") {
		t.Errorf("the usual port: %s", got)
	}
	if got := portAdvice(errors.New("cannot assign requested address"), 7946); got != "" {
		t.Errorf("another cause: %s", got)
	}
}
