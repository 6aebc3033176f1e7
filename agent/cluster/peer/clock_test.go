package peer

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestClock(t *testing.T) {
	const months = 242 * 24 * time.Hour
	for name, c := range map[string]struct {
		own           time.Duration
		others, guest []time.Duration
		want          time.Duration
	}{
		"alone":                   {own: -months, want: -months},
		"behind two":              {own: -months, others: []time.Duration{0, 0}},
		"ahead of two":            {own: months, others: []time.Duration{0, 0}},
		"one is ahead":            {others: []time.Duration{months, 20 * time.Second}},
		"one against one":         {own: -months, others: []time.Duration{0}},
		"two are behind, unalike": {others: []time.Duration{-months, -2 * months}},
		"guests do not count":     {guest: []time.Duration{months, months}},
	} {
		synctest.Test(t, func(t *testing.T) {
			clock := Clock{Own: func() time.Time { return time.Now().Add(c.own) }}
			for i, d := range append(c.others, c.guest...) {
				clock.note(string(rune('a'+i)), http.Header{"Date": {time.Now().Add(d).UTC().Format(http.TimeFormat)}}, i < len(c.others))
			}
			time.Sleep(time.Minute)
			if got := time.Until(clock.Now()); (got-c.want).Abs() > time.Second || (clock.Ahead("")-(c.own-c.want)).Abs() > time.Second {
				t.Errorf("%s: the cluster's time is %v off, and this host %v ahead of it", name, got, clock.Ahead(""))
			}
			time.Sleep(readingLasts)
			if got := time.Until(clock.Now()); got != c.own {
				t.Errorf("%s: old readings still count: %v", name, got)
			}
		})
	}
}
