package synchronous

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// readLimit is how long answers wait for the revision of the datastore. An SD card that is busy stops etcd for
// many seconds. All writes wait then in any case, and it is the worst moment to serve unprotected.
const readLimit = 25 * time.Second

// keepRule carries out Shut and Open in their order, until ctx ends.
func (g *Guard) keepRule(ctx context.Context) {
	var readers sync.WaitGroup
	defer readers.Wait()
	closeQueue := func(*lease.Open) {}
	defer func() { closeQueue(nil) }()
	for {
		g.mu.Lock()
		todo := g.todo
		g.mu.Unlock()
		if len(todo) == 0 {
			select {
			case <-ctx.Done():
				return
			case <-g.orders:
				continue
			}
		}
		switch a := todo[0].(type) {
		case lease.Open:
			closeQueue(&a)
			closeQueue = func(*lease.Open) {}
			g.open(ctx, a.Stopped)
		case lease.Shut:
			closeQueue(nil)
			closeQueue = g.shut(ctx, &readers, a.N)
		}
		g.change(func() { g.todo = g.todo[1:] })
	}
}

// open removes the rule. It tries until that has worked, since the API is silent without it.
func (g *Guard) open(ctx context.Context, stopped bool) {
	for {
		err := g.host.Gate.Open(stopped)
		if err != nil {
			g.cluster.WarnOnce("the rule that holds the API's answers was not removed in order", err)
		}
		if err == nil || !g.host.Gate.IsShut() || !wait.For(ctx, time.Second) {
			return
		}
	}
}

// shut puts the rule in force and has its queue read. It returns the function that ends the reading; without
// an Open that drops what waits.
func (g *Guard) shut(ctx context.Context, readers *sync.WaitGroup, n uint64) (closeQueue func(*lease.Open)) {
	q, err := g.host.Gate.Shut()
	if err != nil {
		g.broken(n, err)
		return func(*lease.Open) {}
	}
	g.mu.Lock()
	g.queue = q
	g.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	readers.Go(func() {
		if err := g.read(ctx, q, n); ctx.Err() == nil {
			g.broken(n, err)
		}
	})
	return func(open *lease.Open) {
		g.mu.Lock()
		cancel() // with the lock, so that no packet of this queue is taken for one of the next
		g.mu.Unlock()
		if open != nil {
			if err := q.Drain(open.Stopped); err != nil {
				g.cluster.WarnOnce("packets of the API were not let pass", err)
			}
		}
		q.Close()
	}
}

// read tells the machine which revision the datastore had after each bunch of packets. It returns why it cannot
// go on. A disk that hangs may keep it, so nobody waits for it but the end of the agent.
func (g *Guard) read(ctx context.Context, q gate.Queue, n uint64) error {
	slow := time.AfterFunc(readLimit, func() { g.broken(n, fmt.Errorf("the datastore did not tell its revision within %v", readLimit)) })
	defer slow.Stop()
	for packet, anew := uint32(0), true; ; {
		slow.Reset(readLimit)
		rev, err := g.host.Source.Revision(ctx)
		if slow.Stop(); err != nil {
			return fmt.Errorf("the datastore does not tell its revision: %w", err)
		}
		g.mu.Lock()
		switch {
		case ctx.Err() != nil:
		case anew:
			g.observed.broken = nil
			g.stepLocked(lease.IsShut{N: n, Revision: rev})
		default:
			g.stepLocked(lease.Held{Packet: packet, Revision: rev})
		}
		g.mu.Unlock()
		packet, err = q.Next(ctx)
		if anew = errors.Is(err, gate.ErrFlushed); anew {
			g.flushed()
		} else if err != nil {
			return fmt.Errorf("the packet queue broke: %w", err)
		}
	}
}

func (g *Guard) broken(n uint64, why error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if was := g.observed.broken; g.duty.Serves && (was == nil || was.Error() != why.Error()) {
		g.cluster.Log.Warn("the API's answers cannot be held, so writes are not protected", "err", why)
		g.observed.broken = why
	}
	g.stepLocked(lease.Broken{N: n})
}

func (g *Guard) flushed() {
	g.cluster.Log.Warn("another program has flushed the firewall: writes were not protected until the rule was back")
	g.timeline.Note("finds its firewall flushed, and holds the API's answers again")
	g.mu.Lock()
	defer g.mu.Unlock()
	g.observed.flushes++
	g.observed.flushedAt = g.cluster.Clock()
}
