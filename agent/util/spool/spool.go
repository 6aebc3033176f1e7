// Package spool keeps a reader that has stopped, such as a journald that is paged out, from stopping those who write to it.
package spool

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

const (
	// patience is how long a caller waits for its write. It waits at all so that the last lines before an exit are not lost.
	patience   = 50 * time.Millisecond
	maxWaiting = 256
)

// ErrFull means that a write was dropped.
var ErrFull = errors.New("too many writes wait for their reader")

// Queue runs writes in order. The zero value is ready, and safe for concurrent use.
type Queue struct {
	caughtUp func(dropped int) // runs as a write; nil = drops are not reported

	mu      sync.Mutex
	waiting []func() // the first one is running
	behind  bool     // a caller gave up, and the queue has not been empty since
	dropped int
}

// Do returns the error of write. If the reader is behind, it returns nil and write runs later.
func (q *Queue) Do(write func() error) error {
	done := make(chan error, 1)
	q.mu.Lock()
	if len(q.waiting) >= maxWaiting {
		q.dropped++
		q.mu.Unlock()
		return ErrFull
	}
	if q.waiting = append(q.waiting, func() { done <- write() }); len(q.waiting) == 1 {
		go q.drain()
	}
	behind := q.behind
	q.mu.Unlock()
	if behind {
		return nil
	}
	select {
	case err := <-done:
		return err
	case <-time.After(patience):
		q.mu.Lock()
		defer q.mu.Unlock()
		q.behind = len(q.waiting) > 0
		return nil
	}
}

func (q *Queue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.waiting) > 0 {
		write := q.waiting[0]
		q.mu.Unlock()
		write()
		q.mu.Lock()
		q.waiting = q.waiting[1:]
		if n := q.dropped; n > 0 && len(q.waiting) == 0 && q.caughtUp != nil {
			q.waiting, q.dropped = append(q.waiting, func() { q.caughtUp(n) }), 0
		}
	}
	q.waiting, q.behind = nil, false
}

// Logger returns a logger that writes to another through a [Queue], and logs how many lines it had to drop.
func Logger(to *slog.Logger) *slog.Logger {
	return slog.New(handler{to.Handler(), &Queue{caughtUp: func(dropped int) {
		to.Warn("lines are missing from this log, since it was not read in time", "lines", dropped)
	}}})
}

type handler struct {
	slog.Handler
	queue *Queue
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	own := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for a := range r.Attrs {
		own.AddAttrs(frozen(a))
	}
	return h.queue.Do(func() error { return h.Handler.Handle(ctx, own) })
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.queue}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.queue}
}

// frozen formats a value that the caller might change before it is written.
func frozen(a slog.Attr) slog.Attr {
	if a.Value = a.Value.Resolve(); a.Value.Kind() == slog.KindAny {
		return slog.String(a.Key, fmt.Sprintf("%+v", a.Value.Any()))
	}
	return a
}
