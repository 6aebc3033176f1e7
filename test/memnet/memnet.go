// Package memnet is a network in memory for tests under testing/synctest. Hosts listen and dial
// by "host:port", and gossip with memberlist. A test cuts and heals links while connections are
// open. The package touches nothing outside of the process.
//
// Like TCP, a cut link loses no data, only time: what was written arrives after the link is
// healed, unless one side has given up.
package memnet

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// Network is a set of hosts that can reach each other.
type Network struct {
	mu       sync.Mutex
	hosts    map[string]*listener
	cut      map[[2]string]*atomic.Bool
	walled   map[string]bool
	powered  map[string]bool
	conns    map[*conn]struct{}
	gossip   map[string]*Gossip
	received map[string]int // bytes, by host

	narrow     map[string]bool // see DropLargePackets
	processors map[string]*processor
}

// New returns a network without hosts.
func New() *Network {
	return &Network{hosts: map[string]*listener{}, cut: map[[2]string]*atomic.Bool{}, walled: map[string]bool{}, powered: map[string]bool{}, conns: map[*conn]struct{}{}, received: map[string]int{},
		narrow: map[string]bool{}, processors: map[string]*processor{}}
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
	n.powered[hostOf(addr)] = true
	return l, nil
}

// Dialer returns a function that dials from a host. It fits net.Dialer.DialContext.
func (n *Network) Dialer(from string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, _, addr string) (net.Conn, error) {
		n.mu.Lock()
		l, down := n.hosts[addr], n.cutFlag(from, hostOf(addr)).Load() || n.cutFlag(hostOf(addr), from).Load()
		walled := n.walled[hostOf(addr)] || n.walled[addr]
		down = down || (walled && from != hostOf(addr))
		powered := n.powered[hostOf(addr)]
		n.mu.Unlock()
		if down {
			<-ctx.Done() // like a SYN without an answer
			return nil, dialError(addr, ctx.Err())
		}
		if l == nil && !powered {
			return nil, dialError(addr, syscall.EHOSTUNREACH)
		}
		if l == nil {
			return nil, dialError(addr, syscall.ECONNREFUSED)
		}
		a, b := n.connect(from, hostOf(addr))
		select {
		case l.conns <- b:
			return a, nil
		case <-l.done:
			return nil, dialError(addr, syscall.ECONNREFUSED)
		case <-ctx.Done():
			return nil, dialError(addr, ctx.Err())
		}
	}
}

// dialError has the type of package net, by which agents tell an absent host from one that rejects them.
func dialError(addr string, cause error) error {
	return &net.OpError{Op: "dial", Addr: address(addr), Err: cause}
}

// SetFirewall has a host drop new connections from others, or ends that. Its own connections and established ones go on.
// So does gossip's UDP, which a stateful firewall takes for replies. With host:port it applies to that port alone.
func (n *Network) SetFirewall(host string, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.walled[host] = on
}

// largePacket is the size above which a narrow path drops a packet.
const largePacket = 1400

// DropLargePackets has the path to and from a host lose them without an error, or ends that.
func (n *Network) DropLargePackets(host string, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.narrow[host] = on
	for c := range n.conns {
		if !on && (c.from == host || c.to == host) {
			c.out.setJammed(false)
		}
	}
}

func (n *Network) isTooLarge(from, to string, size int) bool {
	if size <= largePacket || from == to {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.narrow[from] || n.narrow[to]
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
		c.in.readers.wake()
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

// PowerOn has a host refuse calls to the ports at which nobody listens. Listen implies it.
func (n *Network) PowerOn(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.powered[host] = true
}

// PowerOff drops the connections of a host, and makes it unreachable.
func (n *Network) PowerOff(host string) {
	n.mu.Lock()
	delete(n.powered, host)
	n.mu.Unlock()
	n.Drop(host)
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
	cpuA := n.processorOf(a)
	cpuB := n.processorOf(b)
	n.mu.Lock()
	ab := newStream(n.cutFlag(a, b))
	ba := newStream(n.cutFlag(b, a))
	small := new(atomic.Bool)
	x := &conn{n: n, from: a, to: b, in: ba, out: ab, cpu: cpuA, small: small, dialled: true}
	y := &conn{n: n, from: b, to: a, in: ab, out: ba, cpu: cpuB, small: small}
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
