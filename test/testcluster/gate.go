package testcluster

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// testKernel is what a board's kernel knows of the API's packets and connections. The tests of package gate hold
// the real one to the same.
type testKernel struct {
	run      uint64 // grows with each agent
	LostTail bool   // the host went down, and its datastore lacks its last writes

	NoQueue  error         // why the kernel cannot hold packets
	GateShut bool          // the rule is in force
	Unsent   []uint64      // the revisions whose answers it holds; each is its packet's number, too
	answered []uint64      // those that have reached their client
	News     chan struct{} // for the queue

	NoFence      error      // why the kernel cannot end a lease
	FenceAt      lease.Time // when it does; 0 = there is no fence
	FenceChanges int
	Uncovered    error        // why the fence does not apply to the API
	WaitAllowed  bool         // as noted in /run
	silentAt     atomic.Int64 // fenceAt, if the control plane has been allowed to outlast it; see world.master
	muted        bool
	dropped      []uint64 // the revisions whose answers the fence has dropped

	Address kernelAddress

	Connections, Prodded []netip.AddrPort
}

// Request writes as a client on this host does, without waiting for the answer.
func (h *Host) Request() { h.request(true) }

// RenewLease is a [Host.Request] that need not last.
func (h *Host) RenewLease() { h.request(false) }

func (h *Host) request(lasting bool) {
	rev, err := h.write(lasting)
	h.Set(func() {
		switch {
		case err != nil:
		case h.GateShut:
			h.Unsent = append(h.Unsent, rev)
			wait.Wake(h.News)
		default:
			h.sendLocked(rev)
		}
	})
}

// Acknowledged returns the revisions of the requests that were answered.
func (h *Host) Acknowledged() (revs []uint64) {
	h.Set(func() { revs = slices.Clone(h.answered) })
	return revs
}

type Gate Host

func (g *Gate) IsShut() bool {
	g.Mu.Lock()
	defer g.Mu.Unlock()
	return g.GateShut
}

func (g *Gate) Shut() (gate.Queue, error) {
	g.Mu.Lock()
	defer g.Mu.Unlock()
	if g.NoQueue != nil {
		return nil, g.NoQueue
	}
	g.GateShut, g.News = !g.off, make(chan struct{}, 1)
	wait.Wake(g.News) // TCP sends again what was dropped
	return &testQueue{Gate: g, news: g.News}, nil
}

func (g *Gate) Open(stopped bool) error {
	g.Mu.Lock()
	defer g.Mu.Unlock()
	if !stopped {
		(*Host)(g).sendLocked(g.Unsent...)
	}
	g.GateShut, g.Unsent = false, nil
	return nil
}

type testQueue struct {
	*Gate
	news  chan struct{}
	ended bool // it no longer puts the rule back
}

func (q *testQueue) Next(ctx context.Context) (packet uint32, err error) {
	for packet == 0 && err == nil {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-q.news:
		}
		q.Mu.Lock()
		if n := len(q.Unsent); !q.GateShut && !q.off && !q.ended {
			q.GateShut, err = true, gate.ErrFlushed
		} else if n > 0 {
			packet = uint32(q.Unsent[n-1])
		}
		q.Mu.Unlock()
	}
	return packet, err
}

func (q *testQueue) Pass(packet uint32) error {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	for len(q.Unsent) > 0 && q.Unsent[0] <= uint64(packet) {
		(*Host)(q.Gate).sendLocked(q.Unsent[0])
		q.Unsent = q.Unsent[1:]
	}
	return nil
}

func (q *testQueue) Drain(stopped bool) error {
	q.Close()
	return q.Open(stopped)
}

func (q *testQueue) Close() {
	q.Mu.Lock()
	defer q.Mu.Unlock()
	q.ended = true
}

type testClients Host

func (c *testClients) Connected() ([]netip.AddrPort, error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.Connections, nil
}

func (c *testClients) Prodder(context.Context) (vip.Prodder, error) { return c, nil }
func (c *testClients) Close() error                                 { return nil }

func (c *testClients) Prod(clients []netip.AddrPort) error {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Prodded = append(c.Prodded, clients...)
	return nil
}

func (h *Host) MustWrite() uint64 {
	h.World.T.Helper()
	revision, err := h.Write()
	if err != nil {
		h.World.T.Fatal(err)
	}
	return revision
}

// RequestFor has a client on h write twenty times a second.
func (h *Host) RequestFor(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		h.Request()
	}
}

// LostFrom returns the acknowledged writes of old that h does not have.
func (h *Host) LostFrom(old *Host) []uint64 {
	return slices.DeleteFunc(old.Acknowledged(), func(rev uint64) bool { return HasRow(h.Data().Rows, rev) })
}

// SetSynchronous does what a reload does.
func (h *Host) SetSynchronous(on bool) {
	cfg, c := *h.Config, *h.Config.Candidate
	cfg.Candidate, c.Replica.Synchronous = &c, on
	h.Config = &cfg
	h.Agent.Cluster.Live.Store(&cfg)
	h.Agent.Synchronous.ApplyConfig()
}

// AcceptLostWrites sets accept_lost_writes on all hosts. Their agents must not run yet.
func (w *World) AcceptLostWrites() {
	for _, h := range w.Hosts {
		h.Config.AcceptLostWrites = true
	}
}
