package synchronous

import (
	"context"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// flusher brings the lasting writes of the master's datastore to its disk, which kine does not wait for. The writes that
// arrive during one flush share the next.
type flusher struct {
	guard  *Guard
	wanted atomic.Int64 // the revision that should be on the disk
	due    chan struct{}
}

func newFlusher(g *Guard) *flusher { return &flusher{guard: g, due: make(chan struct{}, 1)} }

// want asks for a flush if held has a new lasting write, or with all if it has any new one. Only one goroutine may call it.
func (f *flusher) want(held lease.Held, all bool) {
	revision := held.Lasting
	if all {
		revision = held.Revision
	}
	if revision > f.wanted.Load() {
		f.wanted.Store(revision)
		wait.Wake(f.due)
	}
}

// run flushes, and reports each success to [lease.Gate], until ctx ends.
func (f *flusher) run(ctx context.Context) {
	g := f.guard
	self := lease.Confirmer{Node: g.cluster.Config.Node, Run: g.cluster.Machine}
	for stored := int64(0); ctx.Err() == nil; {
		revision := f.wanted.Load()
		if revision == stored {
			wait.On(ctx, f.due)
			continue
		}
		if err := g.host.Source.Flush(ctx); err != nil {
			g.update(func() { g.observed.flushErr = err })
			g.cluster.WarnOnce("the datastore's writes do not reach the disk", err)
			wait.For(ctx, time.Second)
			continue
		}
		stored = revision
		g.mu.Lock()
		g.observed.flushErr = nil
		if ctx.Err() == nil {
			g.stepLocked(lease.Stored{Confirmer: self, Revision: revision})
		}
		g.mu.Unlock()
	}
}
