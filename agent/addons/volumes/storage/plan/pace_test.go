package plan

import (
	"math"
	"testing"
	"time"
)

func TestPace(t *testing.T) {
	const s = time.Second
	var p Pace
	start := time.Unix(1e9, 0)
	for _, c := range []struct {
		began, took        time.Duration
		fullRead           bool
		shortest, measured time.Duration
	}{
		{0, 600 * s, true, 0, 600 * s},
		{600 * s, s, false, 2 * s, 600 * s},
		{615 * s, s, false, 2 * s, 15 * s},
		{630 * s, 90 * s, true, 5 * s, 90 * s},
		{720 * s, 80 * s, true, 400 * s, 400 * s},
	} {
		p = p.After(start.Add(c.began), c.took, c.fullRead)
		if got := p.Measured(start.Add(c.began+c.took), 15*s); got != c.measured || p.Shortest != c.shortest {
			t.Errorf("%+v: it shows %v, and allows %v", c, got, p.Shortest)
		}
	}
}

// The shares leave no gap and keep up with the clock, even after an outage.
func TestVerificationCoversAll(t *testing.T) {
	for _, size := range []int64{0, 5 << 30, 1 << 40} {
		for _, interval := range []time.Duration{15 * time.Second, time.Hour + time.Second, 48 * time.Hour} {
			var v Verification
			var end, covered float64
			turn, _ := verifyTimes(size)
			for passed := time.Duration(0); passed < turn; passed += interval {
				now := time.Unix(18e8, 0).Add(passed)
				if outage := passed > turn/4 && passed < turn/2; outage || !v.Due(now, size) {
					continue
				}
				share, next := v.Next(now, size, interval)
				if covered > 0 && math.Abs(math.Remainder(share.Start-end, 1)) > 1e-9 {
					t.Fatalf("%d bytes every %v: %+v follows %v", size, interval, share, end)
				}
				v = next
				end = share.Start + share.Length
				covered += share.Length
			}
			if covered < 1 {
				t.Errorf("%d bytes every %v: a turn covers %v", size, interval, covered)
			}
		}
	}
}
