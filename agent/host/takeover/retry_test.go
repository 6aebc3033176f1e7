package takeover

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// TestRebuildIsAwaited: standbys with a large datastore must not hand the term to each other for ever. Without a
// rebuild the same start is overdue.
func TestRebuildIsAwaited(t *testing.T) {
	for rebuild, succeeds := range map[time.Duration]bool{0: false, 10 * time.Minute: true} {
		synctest.Test(t, func(t *testing.T) {
			takeover := New(Config{RebuildTime: func() time.Duration { return rebuild }, Journal: &Journal{}, Log: slog.New(slog.DiscardHandler)})
			start := withoutDescription(func(ctx context.Context) error {
				wait.For(ctx, 6*time.Minute)
				return ctx.Err()
			})
			_, err := takeover.runStepWithRetries(t.Context(), step{name: "units", controlPlaneRuns: true, rebuilds: true, limit: time.Minute, do: start})
			if (err == nil) != succeeds {
				t.Errorf("with %v for the rebuild: %v", rebuild, err)
			}
		})
	}
}

// TestProgressIsAwaited: a backlog that takes longer than the limit of a step must not fail the promotion.
func TestProgressIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		takeover := New(Config{Journal: &Journal{}, Log: slog.New(slog.DiscardHandler)})
		left := 10
		compact := withoutDescription(func(ctx context.Context) error {
			wait.For(ctx, 30*time.Second)
			left--
			if left > 0 {
				return ErrContinue
			}
			return ctx.Err()
		})
		if _, err := takeover.runStepWithRetries(t.Context(), step{name: "bump", limit: time.Minute, do: compact}); err != nil || left != 0 {
			t.Errorf("%d parts are left: %v", left, err)
		}
	})
}

func TestRebuildEstimateMayHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := make(chan time.Duration)
		defer close(disk)
		takeover := New(Config{RebuildTime: func() time.Duration { return <-disk }, Journal: &Journal{}, Log: slog.New(slog.DiscardHandler)})
		start := withoutDescription(func(context.Context) error { return nil })
		if _, err := takeover.runStepWithRetries(t.Context(), step{name: "units", controlPlaneRuns: true, rebuilds: true, limit: time.Minute, do: start}); err != nil {
			t.Error(err)
		}
	})
}
