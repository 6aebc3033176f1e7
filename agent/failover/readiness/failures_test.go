package readiness

import (
	"testing"
	"time"
)

func TestRestAfter(t *testing.T) {
	for row, want := range map[int]time.Duration{1: 30 * time.Second, 2: time.Minute, 5: 8 * time.Minute, 6: 10 * time.Minute, 1000: 10 * time.Minute} {
		if got := backoffAfter(row); got != want {
			t.Errorf("after %d failures: %v", row, got)
		}
	}
}
