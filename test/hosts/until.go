package hosts

import (
	"context"
	"fmt"
	"time"
)

// Until calls f until it returns nil. The pause grows with the wait from 50 to 500 ms, because most calls start a
// program, and labs share the processors. When ctx ends first, the error has what, the time waited, and the last error
// of f.
func Until(ctx context.Context, what string, f func(context.Context) error) error {
	start := time.Now()
	var last error
	for {
		err := f(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil { // keep the error from before ctx ended: it has the reason
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waited %.1f s for: %s: %w", time.Since(start).Seconds(), what, last)
		case <-time.After(min(50*time.Millisecond+time.Since(start)/8, 500*time.Millisecond)):
		}
	}
}
