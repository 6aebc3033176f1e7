//go:build e2e

package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// strangerIP is an address that no member has.
const strangerIP = "10.77.0.66"

// floodPorts are the agents' ports that the LAN reaches: gossip, and the peer port.
var floodPorts = []int{7946, 7947}

// flood opens connections to all agents, as fast as the machine allows, from an address on n that
// no member has. Some stay idle, some send garbage, some begin TLS with one of the port's
// protocols, some close at once. opened returns the number of connections, and stop ends the flood.
func (c *cluster) flood(t *testing.T, n *node) (opened func() int64, stop func()) {
	_, err := n.Run(stepContext(t), "ip", "address", "replace", strangerIP+"/32", "dev", "lo")
	ok(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var count atomic.Int64
	var wg sync.WaitGroup
	held := make(chan struct{}, maxIdle)
	for i := range 48 {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(uint64(i), 1))
			for ctx.Err() == nil {
				to := c.nodes[r.IntN(len(c.nodes))]
				conn, err := dialFrom(ctx, n, strangerIP, net.JoinHostPort(to.IP.String(), strconv.Itoa(floodPorts[r.IntN(len(floodPorts))])))
				if err != nil {
					continue
				}
				count.Add(1)
				select {
				case held <- struct{}{}: // until the agent closes it
					wg.Go(func() { keepIdle(ctx, conn); <-held })
				default:
					sendGarbage(ctx, conn, r)
					conn.Close()
				}
			}
		})
	}
	return count.Load, func() {
		cancel()
		wg.Wait()
		_, err := n.Run(stepContext(t), "ip", "address", "del", strangerIP+"/32", "dev", "lo")
		ok(t, err)
	}
}

// dialFrom connects from one address of a host.
func dialFrom(ctx context.Context, n *node, from, to string) (c net.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	err = n.Do(func() error {
		d := net.Dialer{FallbackDelay: -1, LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(from), 0))}
		c, err = d.DialContext(ctx, "tcp", to)
		return err
	})
	return c, err
}

// maxIdle limits the idle connections at a time.
const maxIdle = 2000

func keepIdle(ctx context.Context, c net.Conn) {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.SetDeadline(time.Unix(1, 0)) })()
	c.SetDeadline(time.Now().Add(20 * time.Second))
	c.Read(make([]byte, 1))
}

// sendGarbage does one of the things that a stranger can do to a connection.
func sendGarbage(ctx context.Context, c net.Conn, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	defer context.AfterFunc(ctx, func() { c.SetDeadline(time.Unix(1, 0)) })()
	switch r.IntN(5) {
	case 0: // close at once
	case 1: // garbage
		b := make([]byte, 64<<10)
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		c.Write(b)
	case 2: // the header of a large message, without the message
		c.Write([]byte{0x16, 3, 1, 0xff, 0xff, 1, 0, 0xff, 0xfb})
		c.Read(make([]byte, 1))
	case 3, 4: // TLS without a certificate of the cluster
		proto := []string{"relevo-http/1", "relevo-raft/1", "relevo-join/1", "relevo-why/1", "h2"}[r.IntN(5)]
		tc := tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{proto}})
		if tc.HandshakeContext(ctx) == nil {
			tc.Write([]byte{0xff, 0xff, 0xff, 0xff, '{'})
			tc.Read(make([]byte, 1))
		}
	}
}

// floodedFailover cuts the master's power during a flood. A standby has to take over, and the
// agents must not run out of files or goroutines.
func (c *cluster) floodedFailover(t *testing.T) {
	n4 := c.nodes[3]
	m := c.currentMaster()
	s, err := n4.status(stepContext(t))
	ok(t, err)
	opened, stop := c.flood(t, n4)
	defer func() { stop(); t.Logf("%d connections were opened", opened()) }()
	many := func(n int64) {
		ok(t, hosts.Until(within(t, time.Minute), "a flood", func(context.Context) error {
			if got := opened(); got < n {
				return fmt.Errorf("%d connections", got)
			}
			return nil
		}))
	}
	many(1000)
	ok(t, m.PowerCut(stepContext(t)))
	before := opened()
	c.waitMasterSeenBy(2*time.Minute, n4, s.Term+1)
	many(before + 1000) // the flood went on during the failover
	for name, now := range c.footprints(t) {
		t.Logf("%s: %+v", name, now)
		if now.files > 600 || now.goroutines > 1000 {
			t.Errorf("the agent of %s has %d open files and %d goroutines, want 600 and 1000 at most", name, now.files, now.goroutines)
		}
	}
	ok(t, m.Boot(stepContext(t)))
}
