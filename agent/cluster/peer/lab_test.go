package peer

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/test/memnet"
)

// labNet is a network in memory that counts connections. It can simulate a power cut: all open
// connections fall silent, and neither side is told.
type labNet struct {
	*memnet.Network
	mu    sync.Mutex
	conns []*labConn
}

func newLab() *labNet { return &labNet{Network: memnet.New()} }

type labConn struct {
	net.Conn
	muted atomic.Bool
}

func (c *labConn) Write(b []byte) (int, error) {
	if c.muted.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *labConn) Stalled() bool { return c.muted.Load() || stalled(c.Conn) }

func (n *labNet) dialer(from string) func(context.Context, string, string) (net.Conn, error) {
	dial := n.Dialer(from)
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		lc := &labConn{Conn: c}
		n.mu.Lock()
		n.conns = append(n.conns, lc)
		n.mu.Unlock()
		return lc, nil
	}
}

func (n *labNet) powerCut() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		c.muted.Store(true)
	}
}

func (n *labNet) count() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.conns)
}

// port opens and runs a port on the host at. stop closes it and waits for its end.
func (n *labNet) port(t *testing.T, id *Identity, at string, h http.Handler, more ...func(*PortConfig)) (p *Port, stop func()) {
	t.Helper()
	l, err := n.Listen(at + ":1")
	if err != nil {
		t.Fatal(err)
	}
	cfg := PortConfig{Identity: id, Listener: l, Handler: h, Dial: n.dialer(at),
		Resolve: func(node string) (string, error) { return node + ":1", nil }, Log: slog.New(slog.DiscardHandler)}
	for _, f := range more {
		f(&cfg)
	}
	p, err = Listen(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	t.Cleanup(func() { time.Sleep(time.Second) }) // net/http lingers on broken connections, and a bubble must end empty
	return p, func() {
		t.Helper()
		cancel()
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(10 * time.Second):
			t.Error("the port does not end")
		}
	}
}

func (a *admission) pendingUnknown() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.unknown
}
