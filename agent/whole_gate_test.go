package agent

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"

	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// testKernel is what a board's kernel knows of the API's packets and connections. The tests of package gate hold
// the real one to the same.
type testKernel struct {
	run      uint64 // grows with each agent
	lostTail bool   // the host went down, and its datastore lacks its last writes

	noQueue  error         // why the kernel cannot hold packets
	shut     bool          // the rule is in force
	unsent   []uint64      // the revisions whose answers it holds; each is its packet's number, too
	answered []uint64      // those that have reached their client
	news     chan struct{} // for the queue

	noFence      error      // why the kernel cannot end a lease
	fenceAt      lease.Time // when it does; 0 = there is no fence
	fenceChanges int
	uncovered    error        // why the fence does not apply to the API
	mayWait      bool         // as noted in /run
	silentAt     atomic.Int64 // fenceAt, if the control plane has been allowed to outlast it; see world.master
	muted        bool
	dropped      []uint64 // the revisions whose answers the fence has dropped

	address kernelAddress

	connected, prodded []netip.AddrPort
}

// request writes as a client on this host does, without waiting for the answer.
func (h *testHost) request() {
	rev, err := h.write()
	h.set(func() {
		switch {
		case err != nil:
		case h.shut:
			h.unsent = append(h.unsent, rev)
			wait.Wake(h.news)
		default:
			h.sendLocked(rev)
		}
	})
}

// acknowledged returns the revisions of the requests that were answered.
func (h *testHost) acknowledged() (revs []uint64) {
	h.set(func() { revs = slices.Clone(h.answered) })
	return revs
}

type testGate testHost

func (g *testGate) IsShut() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.shut
}

func (g *testGate) Shut() (gate.Queue, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.noQueue != nil {
		return nil, g.noQueue
	}
	g.shut, g.news = !g.off, make(chan struct{}, 1)
	wait.Wake(g.news) // TCP sends again what was dropped
	return testQueue{g, g.news}, nil
}

func (g *testGate) Open(stopped bool) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !stopped {
		(*testHost)(g).sendLocked(g.unsent...)
	}
	g.shut, g.unsent = false, nil
	return nil
}

type testQueue struct {
	*testGate
	news chan struct{}
}

func (q testQueue) Next(ctx context.Context) (packet uint32, err error) {
	for packet == 0 && err == nil {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-q.news:
		}
		q.mu.Lock()
		if n := len(q.unsent); !q.shut && !q.off {
			q.shut, err = true, gate.ErrFlushed
		} else if n > 0 {
			packet = uint32(q.unsent[n-1])
		}
		q.mu.Unlock()
	}
	return packet, err
}

func (q testQueue) Pass(packet uint32) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.unsent) > 0 && q.unsent[0] <= uint64(packet) {
		(*testHost)(q.testGate).sendLocked(q.unsent[0])
		q.unsent = q.unsent[1:]
	}
	return nil
}

func (q testQueue) Drain(stopped bool) error { return q.Open(stopped) }
func (q testQueue) Close()                   {}

type testClients testHost

func (c *testClients) Connected() ([]netip.AddrPort, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.connected, nil
}

func (c *testClients) Prodder(context.Context) (vip.Prodder, error) { return c, nil }
func (c *testClients) Close() error                                 { return nil }

func (c *testClients) Prod(clients []netip.AddrPort) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.prodded = append(c.prodded, clients...)
	return nil
}
