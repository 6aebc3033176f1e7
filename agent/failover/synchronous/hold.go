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

// readLimit is how long held answers wait for the datastore's revision before the gate counts as broken. It is long: a
// busy SD card stops etcd for many seconds. All writes wait then anyway, and it is the worst moment to serve unprotected.
const readLimit = 25 * time.Second

// startPatience is how long the first answer of a starting API waits for a datastore that has never been read.
const startPatience = 3 * time.Second

// runRuleActions carries out the queued [lease.Shut] and [lease.Open] actions in their order, until ctx ends.
func (g *Guard) runRuleActions(ctx context.Context) {
	var readers sync.WaitGroup
	defer readers.Wait()
	closeQueue := func(*lease.Open) {}
	defer func() { closeQueue(nil) }()
	for {
		g.mu.Lock()
		pending := g.ruleActions
		g.mu.Unlock()
		if len(pending) == 0 {
			select {
			case <-ctx.Done():
				return
			case <-g.ruleActionAdded:
				continue
			}
		}
		switch action := pending[0].(type) {
		case lease.Open:
			action.Stopped = g.heldUnflushed.Swap(false) || action.Stopped // both reset the clients that wait
			closeQueue(&action)
			closeQueue = func(*lease.Open) {}
			g.openGate(ctx, action.Stopped)
		case lease.Shut:
			closeQueue(nil)
			closeQueue = g.shutGate(ctx, &readers, action.N)
		}
		g.update(func() { g.ruleActions = g.ruleActions[1:] })
	}
}

// openGate removes the kernel rule that holds the API's answers. It retries until that has worked, since the API is
// silent while nobody reads the rule's queue. stopped means that the control plane has stopped.
func (g *Guard) openGate(ctx context.Context, stopped bool) {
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

// shutGate installs the kernel rule that holds the API's answers, and starts a reader of its packet queue. The returned
// function ends the reader and closes the queue: with a [lease.Open] it drains the waiting packets, with nil it drops them.
func (g *Guard) shutGate(ctx context.Context, readers *sync.WaitGroup, shutID uint64) (closeQueue func(*lease.Open)) {
	queue, err := g.host.Gate.Shut()
	if err != nil {
		g.reportBroken(shutID, err)
		return func(*lease.Open) {}
	}
	g.mu.Lock()
	g.queue = queue
	g.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	flusher := newFlusher(g)
	readers.Go(func() { flusher.run(ctx) })
	readers.Go(func() {
		if err := g.readQueue(ctx, queue, flusher, shutID); ctx.Err() == nil {
			g.flushBeforeBreak(ctx)
			g.reportBroken(shutID, err)
		}
	})
	return func(open *lease.Open) {
		g.mu.Lock()
		cancel() // with the lock, so that a packet of this queue is never mistaken for one of the next
		g.mu.Unlock()
		if open != nil {
			if err := queue.Drain(open.Stopped); err != nil {
				g.cluster.WarnOnce("packets of the API were not let pass", err)
			}
		}
		queue.Close()
	}
}

// readQueue reports to [lease.Gate] which revision the datastore had after each batch of held packets. It returns why it
// cannot go on. A disk that hangs may block it, so closing the queue does not wait for it; only the agent's end does.
func (g *Guard) readQueue(ctx context.Context, queue gate.Queue, flusher *flusher, shutID uint64) error {
	slow := time.AfterFunc(readLimit, func() {
		began := g.readingSince.Load()
		g.flushBeforeBreak(ctx)
		if began != 0 && g.readingSince.Load() == began {
			g.reportBroken(shutID, fmt.Errorf("the datastore did not tell its revision within %v", readLimit))
		}
	})
	defer slow.Stop()
	var packet uint32          // the newest that is held; 0 = none
	var patience time.Duration // with a datastore that cannot be read
	newlyShut := true          // the rule has just been installed, or put back after a flush
	for {
		slow.Reset(readLimit)
		g.readingSince.Store(int64(g.cluster.Clock()))
		held, err := g.readRevision(ctx, packet, patience)
		g.readingSince.Store(0)
		slow.Stop()
		switch {
		case err == nil:
			g.reportHeld(ctx, held, newlyShut, shutID)
			flusher.want(held, newlyShut)
			newlyShut = false
			patience = readLimit
		case patience == 0 && !g.cluster.Duty().Serves: // the datastore may not have started yet
			patience = startPatience
		default:
			return fmt.Errorf("the datastore does not tell its revision: %w", err)
		}
		packet, err = queue.Next(ctx)
		if errors.Is(err, gate.ErrFlushed) {
			newlyShut = true
			g.recordFlush()
		} else if err != nil {
			return fmt.Errorf("the packet queue broke: %w", err)
		}
	}
}

// flushBeforeBreak keeps a gate that is about to give up from acknowledging a write that no disk has. It waits for a flush
// of the datastore, however long that takes. If the flush fails, the held answers will be dropped instead of released.
func (g *Guard) flushBeforeBreak(ctx context.Context) {
	if err := g.host.Source.Flush(ctx); err != nil && ctx.Err() == nil {
		g.heldUnflushed.Store(true)
	}
}

// readRevision returns the revisions that the packets up to packet have to wait for. It repeats a failed read for patience.
func (g *Guard) readRevision(ctx context.Context, packet uint32, patience time.Duration) (lease.Held, error) {
	retry := wait.Backoff{First: 10 * time.Millisecond, Longest: 500 * time.Millisecond}
	for deadline := g.cluster.Clock() + patience; ; {
		head, lasting, err := g.host.Source.Revision(ctx)
		if err == nil || g.cluster.Clock() >= deadline || !wait.For(ctx, retry.Next()) {
			return lease.Held{Packet: packet, Revision: head, Lasting: lasting}, err
		}
	}
}

// reportHeld gives the result of readRevision to [lease.Gate], unless its queue has been closed.
func (g *Guard) reportHeld(ctx context.Context, held lease.Held, newlyShut bool, shutID uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if ctx.Err() != nil {
		return
	}
	if newlyShut {
		g.observed.broken = nil
		g.stepLocked(lease.IsShut{N: shutID, Revision: held.Revision})
	}
	if held.Packet != 0 {
		g.stepLocked(held)
	}
}

// reportBroken reports to [lease.Gate] that the firewall cannot hold the API's responses for the standbys, and logs
// each new reason. shutID is the number of the [lease.Shut] action that it answers.
func (g *Guard) reportBroken(shutID uint64, why error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if was := g.observed.broken; g.duty.Serves && (was == nil || was.Error() != why.Error()) {
		g.cluster.Log.Warn("the API's answers cannot be held, so writes are not protected", "err", why)
		g.observed.broken = why
	}
	g.stepLocked(lease.Broken{N: shutID})
}

// recordFlush logs and counts that another program has removed the rule with the rest of the firewall.
func (g *Guard) recordFlush() {
	g.cluster.Log.Warn("another program has flushed the firewall: writes were not protected until the rule was back")
	g.timeline.Note("finds its firewall flushed, and holds the API's answers again")
	g.mu.Lock()
	defer g.mu.Unlock()
	g.observed.flushes++
	g.observed.flushedAt = g.cluster.Clock()
}
