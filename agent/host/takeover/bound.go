package takeover

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// A goroutine that waits for a disk blocks in the kernel: it heeds no context, and nothing can end
// it. A promotion must not wait for it, because the lease would be renewed meanwhile for a host that
// runs nothing. So everything that may touch the disk runs in a goroutine of its own and is
// abandoned when its time is over. Until an abandoned step has ended, no other promotion may use
// the datastore.

// graceTime is the extra time that a step gets after its limit, or after it was cancelled. Most
// steps end by themselves within it.
const graceTime = time.Second

// hungStep is a step that was abandoned and may still run.
type hungStep struct {
	description string
	since       time.Time
	ended       chan struct{}
}

// runBounded runs f in a goroutine with a timeout of limit. If f has not returned graceTime after its context ended,
// runBounded abandons it, records it as hung under description, and returns an error.
func (t *Takeover) runBounded(ctx context.Context, limit time.Duration, description string, f func(context.Context) error) error {
	begin := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	result := make(chan error, 1)
	ended := make(chan struct{})
	go func() {
		defer cancel()
		defer close(ended)
		result <- f(ctx)
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	grace := time.NewTimer(graceTime)
	defer grace.Stop()
	select {
	case err := <-result:
		return err
	case <-grace.C:
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hung = append(t.hung, hungStep{description: description, since: begin, ended: ended})
	elapsed := time.Since(begin).Round(time.Second)
	return fmt.Errorf("it hangs and was abandoned after %v; check that the disk answers: %w", elapsed, ctx.Err())
}

// firstHung returns the oldest step that runBounded has abandoned after its timeout and that still runs, or nil. It
// forgets those that have ended.
func (t *Takeover) firstHung() *hungStep {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hung = slices.DeleteFunc(t.hung, func(s hungStep) bool {
		select {
		case <-s.ended:
			return true
		default:
			return false
		}
	})
	if len(t.hung) == 0 {
		return nil
	}
	oldest := t.hung[0] // a copy, since the next call may clear that element
	return &oldest
}

// DescribeHungStep describes the oldest step of a promotion that was abandoned after its timeout and still runs,
// usually because the disk hangs. It returns "" if there is none.
func (t *Takeover) DescribeHungStep() string {
	s := t.firstHung()
	if s == nil {
		return ""
	}
	return fmt.Sprintf("%s has been hanging for %v; check that the disk answers", s.description, time.Since(s.since).Round(time.Second))
}

// AwaitIdle waits until every step has ended that was abandoned after its timeout. Such a step may still change the
// datastore.
func (t *Takeover) AwaitIdle(ctx context.Context) error {
	for s := t.firstHung(); s != nil; s = t.firstHung() {
		select {
		case <-s.ended:
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", t.DescribeHungStep(), ctx.Err())
		}
	}
	return nil
}
