// Package wait has the ways in which a loop of the agent waits, and is woken.
package wait

import (
	"context"
	"time"
)

// For waits for d. It returns false if ctx has ended.
func For(ctx context.Context, d time.Duration) bool { return ForOr(ctx, d, nil) }

// ForOr works like [For], and also returns when wake delivers.
func ForOr(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-wake:
	case <-t.C:
	}
	return ctx.Err() == nil
}

// On waits until wake delivers. It returns false if ctx has ended.
func On(ctx context.Context, wake <-chan struct{}) bool {
	select {
	case <-ctx.Done():
	case <-wake:
	}
	return ctx.Err() == nil
}

// Wake leaves a wake-up in a channel that has room for one. It never waits.
func Wake(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// Backoff gives the pauses between tries: First, then twice as long each time, up to Longest.
type Backoff struct {
	First, Longest time.Duration
	failures       int
}

// After returns the pause after so many failures in a row.
func (b Backoff) After(failures int) time.Duration {
	d := b.First
	for ; failures > 1 && d < b.Longest; failures-- {
		d *= 2
	}
	return min(d, b.Longest)
}

// Next counts a failure, and returns the pause after it.
func (b *Backoff) Next() time.Duration {
	b.failures++
	return b.After(b.failures)
}

// Reset begins again with First, after a success.
func (b *Backoff) Reset() { b.failures = 0 }
