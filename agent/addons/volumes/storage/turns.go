package storage

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// These limit how long one action holds up the start of others. With a short limit, slow actions would pile up and
// become slower still, so it needs another bound beside it.
const (
	shortTurn = 2 * time.Second
	longTurn  = 30 * time.Second
)

// turns spreads the actions of many records over time. A turn ends after a limit even if its action goes on, so
// nothing that hangs stops the others. Urgent actions go first, and have twice the room.
type turns struct {
	width int

	mu               sync.Mutex
	running          int
	urgent, ordinary []chan struct{}
}

// take waits for a turn, or for the end of ctx.
func (t *turns) take(ctx context.Context, urgent bool, limit time.Duration) (release func()) {
	queue := &t.ordinary
	if urgent {
		queue = &t.urgent
	}
	granted := make(chan struct{})
	t.change(func() { *queue = append(*queue, granted) })
	end := sync.OnceFunc(func() {
		t.change(func() {
			if i := slices.Index(*queue, granted); i >= 0 {
				*queue = slices.Delete(*queue, i, i+1)
			} else {
				t.running--
			}
		})
	})
	select {
	case <-granted:
	case <-ctx.Done():
	}
	timer := time.AfterFunc(limit, end)
	return func() {
		timer.Stop()
		end()
	}
}

// change runs f under the lock, and then grants the turns that are free.
func (t *turns) change(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
	grant := func(queue *[]chan struct{}, width int) {
		for len(*queue) > 0 && t.running < width {
			close((*queue)[0])
			*queue = slices.Delete(*queue, 0, 1)
			t.running++
		}
	}
	grant(&t.urgent, 2*t.width)
	grant(&t.ordinary, t.width)
}

// isUrgent reports whether a service is down or about to be, until the next actions for its record are done.
func (c *Controller) isUrgent(record *plan.Record) bool {
	if !record.CopiesForWork() {
		return record.Primary.Host != "" && !c.Hosts.Alive(record.Primary.Host)
	}
	return !record.Work.IsPrefetch() && record.Work.Verb != api.VerbAppCopy && record.Work.Verb != api.VerbVolumeProtect
}

// takeStepTurn waits until a root step may begin for a record. Each is a process of its own, and a host has no memory
// for those of all records at once.
func (c *Controller) takeStepTurn(ctx context.Context, record *plan.Record) (release func()) {
	return c.stepTurns.take(ctx, c.isUrgent(record), longTurn)
}

// maxCalls run to one host at once. The guards of a hundred records would take all connections to it, and the
// renewal of the master's own lease would wait for one.
const maxCalls = 4

// callLimit has the calls to each host. The zero value is ready to use.
type callLimit struct{ slots sync.Map }

func (l *callLimit) do(ctx context.Context, host string, call func() error) error {
	slots, _ := l.slots.LoadOrStore(host, make(chan struct{}, maxCalls))
	ctx, cancel := context.WithTimeout(ctx, api.AskTimeout) // A host that hangs delays each caller only once.
	defer cancel()
	release, ok := acquire(ctx, slots.(chan struct{}))
	if !ok {
		return fmt.Errorf("%s has not answered the earlier calls: %w", host, ctx.Err())
	}
	defer release()
	return call()
}
