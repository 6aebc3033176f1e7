// Package memnet is a network in memory for tests under testing/synctest. Hosts listen and dial
// by "host:port", and gossip with memberlist. A test cuts and heals links while connections are
// open. The package touches nothing outside of the process.
//
// Like TCP, a cut link loses no data, only time: what was written arrives after the link is
// healed, unless one side has given up.
package memnet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Network is a set of hosts that can reach each other.
type Network struct {
	mu       sync.Mutex
	hosts    map[string]*listener
	cut      map[[2]string]*atomic.Bool
	walled   map[string]bool
	conns    map[*conn]struct{}
	gossip   map[string]*Gossip
	received map[string]int // bytes, by host
}

// New returns a network without hosts.
func New() *Network {
	return &Network{hosts: map[string]*listener{}, cut: map[[2]string]*atomic.Bool{}, walled: map[string]bool{}, conns: map[*conn]struct{}{}, received: map[string]int{}}
}

// Received returns how many bytes of streams and datagrams a host has received.
func (n *Network) Received(host string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.received[host]
}

func (n *Network) count(host string, bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.received[host] += bytes
}

func hostOf(addr string) string {
	h, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	return h
}

// Listen opens addr, which is a host:port.
func (n *Network) Listen(addr string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hosts[addr] != nil {
		return nil, fmt.Errorf("listen %s: in use", addr)
	}
	l := &listener{n: n, addr: addr, conns: make(chan net.Conn, 64), done: make(chan struct{})}
	n.hosts[addr] = l
	return l, nil
}

// Dialer returns a function that dials from a host. It fits net.Dialer.DialContext.
func (n *Network) Dialer(from string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (net.Conn, error) {
		n.mu.Lock()
		l, down := n.hosts[addr], n.cutFlag(from, hostOf(addr)).Load() || n.cutFlag(hostOf(addr), from).Load()
		walled := n.walled[hostOf(addr)] || n.walled[addr]
		down = down || (walled && from != hostOf(addr))
		n.mu.Unlock()
		if down {
			<-ctx.Done() // like a SYN without an answer
			return nil, fmt.Errorf("dial %s: %w", addr, ctx.Err())
		}
		if l == nil {
			return nil, fmt.Errorf("dial %s: connection refused", addr)
		}
		a, b := n.connect(from, hostOf(addr))
		select {
		case l.conns <- b:
			return a, nil
		case <-l.done:
			return nil, fmt.Errorf("dial %s: connection refused", addr)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// SetFirewall has a host drop new connections from others, or ends that. Its own connections and established ones go on.
// So does gossip's UDP, which a stateful firewall takes for replies. With host:port it applies to that port alone.
func (n *Network) SetFirewall(host string, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.walled[host] = on
}

// Cut stops all data from host a to host b, in this direction only.
func (n *Network) Cut(a, b string) { n.setCut(a, b, true) }

// Heal undoes Cut.
func (n *Network) Heal(a, b string) { n.setCut(a, b, false) }

func (n *Network) setCut(a, b string, down bool) {
	n.mu.Lock()
	n.cutFlag(a, b).Store(down)
	var conns []*conn
	for c := range n.conns {
		if c.from == b && c.to == a { // the ends that read what a sends
			conns = append(conns, c)
		}
	}
	n.mu.Unlock()
	for _, c := range conns {
		c.in.wake()
	}
}

// Drop closes every connection of a host, like a reset or a crash of its kernel.
func (n *Network) Drop(host string) {
	n.mu.Lock()
	var gone []*conn
	for c := range n.conns {
		if c.from == host || c.to == host {
			gone = append(gone, c)
		}
	}
	n.mu.Unlock()
	for _, c := range gone {
		c.Close()
	}
}

// IsCut reports whether the way from a to b is cut.
func (n *Network) IsCut(a, b string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cutFlag(a, b).Load()
}

// cutFlag returns the flag that all streams from a to b share. The caller holds n.mu.
func (n *Network) cutFlag(a, b string) *atomic.Bool {
	way := [2]string{a, b}
	if n.cut[way] == nil {
		n.cut[way] = new(atomic.Bool)
	}
	return n.cut[way]
}

func (n *Network) connect(a, b string) (net.Conn, net.Conn) {
	n.mu.Lock()
	ab := &stream{cut: n.cutFlag(a, b)}
	ba := &stream{cut: n.cutFlag(b, a)}
	x := &conn{n: n, from: a, to: b, in: ba, out: ab}
	y := &conn{n: n, from: b, to: a, in: ab, out: ba}
	n.conns[x], n.conns[y] = struct{}{}, struct{}{}
	n.mu.Unlock()
	return x, y
}

type listener struct {
	n     *Network
	addr  string
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.done)
		l.n.mu.Lock()
		delete(l.n.hosts, l.addr)
		l.n.mu.Unlock()
	})
	return nil
}

func (l *listener) Addr() net.Addr { return address(l.addr) }

type address string

func (address) Network() string  { return "mem" }
func (a address) String() string { return string(a) }

// stream is one direction of a connection.
type stream struct {
	mu      sync.Mutex
	changed chan struct{} // closed at the next change; nil = nobody waits
	buf     []byte
	closed  bool
	cut     *atomic.Bool
}

// maxBuffered limits the data in one direction, like the buffers of a socket.
const maxBuffered = 256 << 10

func (q *stream) wake() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.wakeLocked()
}

func (q *stream) wakeLocked() {
	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
}

// wait blocks until ready returns true, the connection is closed, or the deadline has passed.
// Without an error it returns with the stream locked.
func (q *stream) wait(deadline func() time.Time, ready func() bool) error {
	for {
		q.mu.Lock()
		if ready() {
			return nil // locked
		}
		if q.changed == nil {
			q.changed = make(chan struct{})
		}
		ch, d := q.changed, deadline()
		closed := q.closed
		q.mu.Unlock()
		if closed {
			return io.EOF
		}
		var timeout <-chan time.Time
		if !d.IsZero() {
			left := time.Until(d)
			if left <= 0 {
				return os.ErrDeadlineExceeded
			}
			t := time.NewTimer(left)
			defer t.Stop()
			timeout = t.C
		}
		select {
		case <-ch:
		case <-timeout:
		}
	}
}

type conn struct {
	n        *Network
	from, to string
	in, out  *stream
	mu       sync.Mutex
	rd, wd   time.Time
}

func (c *conn) Read(p []byte) (int, error) {
	err := c.in.wait(func() time.Time { c.mu.Lock(); defer c.mu.Unlock(); return c.rd },
		func() bool { return len(c.in.buf) > 0 && !c.in.cut.Load() })
	if err != nil {
		return 0, err
	}
	n := copy(p, c.in.buf)
	c.in.buf = c.in.buf[n:]
	c.in.wakeLocked()
	c.in.mu.Unlock()
	c.n.count(c.from, n)
	return n, nil
}

func (c *conn) Write(p []byte) (int, error) {
	total := 0
	for len(p) > 0 {
		err := c.out.wait(func() time.Time { c.mu.Lock(); defer c.mu.Unlock(); return c.wd },
			func() bool { return len(c.out.buf) < maxBuffered && !c.out.closed })
		if errors.Is(err, io.EOF) {
			return total, io.ErrClosedPipe
		}
		if err != nil {
			return total, err
		}
		n := min(len(p), maxBuffered-len(c.out.buf))
		c.out.buf = append(c.out.buf, p[:n]...)
		c.out.wakeLocked()
		c.out.mu.Unlock()
		p, total = p[n:], total+n
	}
	return total, nil
}

func (c *conn) Close() error {
	for _, q := range []*stream{c.in, c.out} {
		q.mu.Lock()
		if !q.closed {
			q.closed = true
			q.wakeLocked()
		}
		q.mu.Unlock()
	}
	c.n.mu.Lock()
	delete(c.n.conns, c)
	c.n.mu.Unlock()
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return address(c.from) }
func (c *conn) RemoteAddr() net.Addr { return address(c.to) }

func (c *conn) SetDeadline(t time.Time) error {
	c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	c.rd = t
	c.mu.Unlock()
	c.in.wake()
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	c.wd = t
	c.mu.Unlock()
	c.out.wake()
	return nil
}
