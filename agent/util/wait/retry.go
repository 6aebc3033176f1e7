package wait

import (
	"context"
	"errors"
	"time"
)

type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

// Permanent marks an error that another attempt would not fix. It returns nil for nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanent{err}
}

// IsPermanent reports whether err, or an error that it wraps, was marked by [Permanent].
func IsPermanent(err error) bool { return errors.As(err, new(permanent)) }

// Retry calls try until it returns nil or a [Permanent] error, with pauses that grow from 200 ms to a second.
// The error keeps its mark, so it also ends an enclosing Retry.
//
// When ctx ends or the timeout has passed, Retry returns the error of the last complete attempt, which says more than
// "deadline exceeded". The timeout interrupts no attempt; 0 means none.
func Retry(ctx context.Context, timeout time.Duration, try func() error) error {
	start := time.Now()
	backoff := Backoff{First: 200 * time.Millisecond, Longest: time.Second}
	var last error
	for {
		err := try()
		if err == nil || IsPermanent(err) {
			return err
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		if timeout > 0 && time.Since(start) > timeout {
			return last
		}
		if !For(ctx, backoff.Next()) {
			return last
		}
	}
}
