package wait

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestRetry(t *testing.T) {
	busy, refused := errors.New("busy"), errors.New("refused")
	for name, c := range map[string]struct {
		second func(cancel func()) error // the first attempt is busy, and the third is too many
		want   error
	}{
		"success":   {func(func()) error { return Permanent(nil) }, nil},
		"permanent": {func(func()) error { return fmt.Errorf("wrapped: %w", Permanent(refused)) }, refused},
		"timeout": {func(func()) error {
			time.Sleep(time.Hour)
			return refused
		}, refused},
		"cancelled": {func(cancel func()) error {
			cancel()
			return context.Canceled
		}, busy},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			attempts := 0
			err := Retry(ctx, time.Minute, func() error {
				attempts++
				if attempts == 1 {
					return busy
				}
				return c.second(cancel)
			})
			if !errors.Is(err, c.want) || attempts != 2 || IsPermanent(err) != (name == "permanent") {
				t.Errorf("%s: %v after %d attempts", name, err, attempts)
			}
		})
	}
}
