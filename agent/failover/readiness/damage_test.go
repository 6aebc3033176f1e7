package readiness

import (
	"slices"
	"testing"
	"time"
)

// TestScrub lists the seconds at which a master checks its datastore.
func TestScrub(t *testing.T) {
	for name, c := range map[string]struct {
		lastWrite, sign, noResultUntil int
		want                           []int
	}{
		"at work":              {lastWrite: 8000},
		"no more writes":       {lastWrite: 100, want: []int{120}},
		"a read meets damage":  {lastWrite: 8000, sign: 50, want: []int{50}},
		"just after a check":   {lastWrite: 100, sign: 130, want: []int{120, 130}},
		"checks do not finish": {lastWrite: 100, noResultUntil: 200, want: []int{120, 180, 240}},
	} {
		var s scrubSchedule
		var got []int
		for second := 10; second < 8000; second += 10 {
			if now := time.Duration(second) * time.Second; s.due(now, uint64(min(second, c.lastWrite)), second == c.sign) {
				s.recordAttempt(now, second > c.noResultUntil)
				got = append(got, second)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
