package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

const (
	// paceWidth requests run at once. The API server does not limit its administrators, and when fifty volumes failed
	// over together, their requests timed out, and so did the server's own health check.
	paceWidth = 4
	// paceTurn is how long a request holds up another, so that one that hangs stops nothing.
	paceTurn = time.Second
	// pacePatience is how long a request waits for its turn.
	pacePatience = time.Minute
)

// pacer has the requests of many goroutines take turns. Equal reads that wait together are sent once.
type pacer struct {
	slots chan struct{}

	mu      sync.Mutex
	waiting map[string]*sharedRead // by path; none has been sent yet
}

type sharedRead struct {
	done      chan struct{}
	text      json.RawMessage
	err       error
	abandoned bool // the context of the caller that was to send it has ended
}

func newPacer() *pacer {
	return &pacer{slots: make(chan struct{}, paceWidth), waiting: map[string]*sharedRead{}}
}

// take waits for a turn. release has to be called after an error, too.
func (p *pacer) take(ctx context.Context) (release func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, pacePatience)
	defer cancel()
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return func() {}, fmt.Errorf("the Kubernetes API has not answered the earlier requests: %w", ctx.Err())
	}
	free := sync.OnceFunc(func() { <-p.slots })
	timer := time.AfterFunc(paceTurn, free)
	return func() {
		timer.Stop()
		free()
	}, nil
}

// read returns the answer to a request that is sent after this call has begun, so it is as fresh as one of its own.
func (p *pacer) read(ctx context.Context, path string, send func(into any) error) (json.RawMessage, error) {
	for {
		r, first := p.join(path)
		if first {
			p.lead(ctx, path, r, send)
			return r.text, r.err
		}
		if !wait.On(ctx, r.done) {
			return nil, ctx.Err()
		}
		if !r.abandoned {
			return r.text, r.err
		}
	}
}

func (p *pacer) join(path string) (r *sharedRead, first bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r = p.waiting[path]; r != nil {
		return r, false
	}
	r = &sharedRead{done: make(chan struct{})}
	p.waiting[path] = r
	return r, true
}

// lead sends a read for all who have joined it.
func (p *pacer) lead(ctx context.Context, path string, r *sharedRead, send func(into any) error) {
	defer close(r.done)
	release, err := p.take(ctx)
	defer release()
	p.mu.Lock()
	delete(p.waiting, path)
	p.mu.Unlock()
	if r.err = err; err == nil {
		r.err = send(&r.text)
	}
	r.abandoned = r.err != nil && ctx.Err() != nil
}
