package wait

import (
	"context"
	"sync"
	"time"
)

// Query calls a function that may be slow or hang, for callers that must not. At most one call is in progress.
// The zero value is ready to use.
type Query[T any] struct {
	mu      sync.Mutex
	running chan struct{} // closed when the call in progress ends; nil = there is none
	result  T
	at      time.Time
}

const (
	queryFresh = 2 * time.Second  // a result this young is reused
	queryStale = 30 * time.Second // an older one is never returned; also the timeout of a call
)

// Get returns the result of f. After patience it returns the previous result, or the zero value if there is no recent
// one, and the call continues for the next caller.
func (q *Query[T]) Get(ctx context.Context, patience time.Duration, f func(context.Context) T) T {
	if running := q.start(ctx, f); running != nil {
		select {
		case <-running:
		case <-ctx.Done():
		case <-time.After(patience):
		}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if time.Since(q.at) > queryStale {
		var none T
		return none
	}
	return q.result
}

func (q *Query[T]) start(ctx context.Context, f func(context.Context) T) <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.running != nil || time.Since(q.at) < queryFresh {
		return q.running
	}
	q.running = make(chan struct{})
	go func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), queryStale)
		defer cancel()
		result := f(ctx)
		q.mu.Lock()
		defer q.mu.Unlock()
		close(q.running)
		q.running, q.result, q.at = nil, result, time.Now()
	}()
	return q.running
}
