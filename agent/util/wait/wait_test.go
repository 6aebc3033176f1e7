package wait

import (
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestForOr(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		wake, begin := make(chan struct{}, 1), time.Now()
		Wake(wake)
		Wake(wake)
		if !ForOr(ctx, time.Minute, wake) || time.Since(begin) != 0 {
			t.Errorf("a wake-up ends the wait after %v", time.Since(begin))
		}
		if !ForOr(ctx, time.Minute, wake) || time.Since(begin) != time.Minute {
			t.Errorf("two wake-ups count as one, but the second wait ends after %v", time.Since(begin))
		}
		if For(ctx, 2*time.Hour) || time.Since(begin) != time.Hour {
			t.Errorf("the end of the context ends the wait after %v", time.Since(begin))
		}
	})
}

func TestBackoff(t *testing.T) {
	b := Backoff{First: 3, Longest: 20}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.After(math.MaxInt)}
	b.Reset()
	if got = append(got, b.Next()); !slices.Equal(got, []time.Duration{3, 6, 12, 20, 20, 3}) {
		t.Error(got)
	}
}
