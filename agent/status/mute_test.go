package status

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/wait"
)

// kernel returns a knocker that gets an answer after a delay, except for its first lost attempts.
func kernel(lost int32, delay time.Duration, answer error) knocker {
	var tries atomic.Int32
	return func(ctx context.Context, _ string, limit time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		if tries.Add(1) > lost && wait.For(ctx, delay) {
			return answer
		}
		<-ctx.Done()
		return &net.OpError{Op: "dial", Err: ctx.Err()}
	}
}

func TestIsMute(t *testing.T) {
	heldUp := func(context.Context, string, time.Duration) error {
		time.Sleep(time.Second)
		return context.DeadlineExceeded
	}
	for name, c := range map[string]struct {
		knock knocker
		want  bool
	}{
		"it is off":                  {kernel(0, time.Hour, nil), true},
		"ARP has given up":           {kernel(0, 0, syscall.EHOSTUNREACH), true},
		"it sleeps on Wi-Fi":         {kernel(0, 500*time.Millisecond, nil), false},
		"two attempts are lost":      {kernel(2, time.Millisecond, nil), false},
		"its agent is stopped":       {kernel(0, 0, syscall.ECONNREFUSED), false},
		"this host can open no more": {kernel(0, 0, syscall.ENOBUFS), false},
		"this host is held up":       {heldUp, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := isMute(t.Context(), "pi2", c.knock); got != c.want {
				t.Errorf("%s: got %t", name, got)
			}
		})
	}
}

func TestOnlyManyMuteAreGivenUp(t *testing.T) {
	for off, want := range map[int]int32{fewSilent: 0, fewSilent + 1: fewSilent + 1} {
		synctest.Test(t, func(t *testing.T) {
			var calls openCalls
			var wg sync.WaitGroup
			var givenUp atomic.Int32
			kernels := map[string]knocker{"slow": kernel(0, 0, nil)}
			for i := range off {
				kernels[fmt.Sprint(i)] = kernel(0, time.Hour, nil)
			}
			for node := range kernels {
				wg.Go(func() {
					err := calls.run(t.Context(), node, func(ctx context.Context) error {
						wait.For(ctx, cluster.SummaryLimit)
						return context.Cause(ctx)
					})
					if errors.Is(err, errMute) {
						givenUp.Add(1)
					}
				})
			}
			synctest.Wait()
			calls.giveUpMute(func(ctx context.Context, node string, limit time.Duration) error {
				return kernels[node](ctx, node, limit)
			})
			if wg.Wait(); givenUp.Load() != want {
				t.Errorf("with %d hosts off, %d were given up, want %d", off, givenUp.Load(), want)
			}
		})
	}
}
