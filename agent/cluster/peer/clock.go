package peer

import (
	"net/http"
	"slices"
	"sync"
	"time"
)

// ClocksAgree is how far two clocks may differ and count as showing the same time.
const ClocksAgree = time.Minute

// Clock tells the time of day as most members have it. A board without a battery may be months behind, and must
// not decide when a token ends. The others' times come with the Date header of each call and each answer.
// The zero value is ready to use.
type Clock struct {
	// Own replaces the wall clock of this host, in tests; nil = it does not.
	Own func() time.Time

	mu    sync.Mutex
	heard map[string]reading
}

// reading is what the clock of a member showed at a moment. That moment is monotonic, so it stays right when this
// host's wall clock is set.
type reading struct {
	showed, at time.Time
	counts     bool // the member is no guest
}

// readingLasts is how long a reading counts. A host that is off may come back with another time.
const readingLasts = 10 * time.Minute

// Local returns the time by the clock of this host.
func (c *Clock) Local() time.Time {
	if c.Own != nil {
		return c.Own().Round(0)
	}
	return time.Now().Round(0)
}

func (c *Clock) note(node string, h http.Header, counts bool) {
	showed, err := time.Parse(http.TimeFormat, h.Get("Date"))
	if err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.heard == nil || len(c.heard) > maxNodes {
		c.heard = map[string]reading{}
	}
	c.heard[node] = reading{showed.Add(time.Second / 2), time.Now(), counts} // the header has whole seconds
}

// Heard returns how long ago the clock of a member was read; false = it was not.
func (c *Clock) Heard(node string) (time.Duration, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.heard[node]
	return time.Since(r.at), ok
}

// Now returns the time of day in the cluster. That is this host's own, unless more members agree on another.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	shown := []time.Time{c.Local()}
	for _, r := range c.heard {
		if age := time.Since(r.at); r.counts && age < readingLasts {
			shown = append(shown, r.showed.Add(age))
		}
	}
	return agreedTime(shown)
}

// agreedTime returns the time with which most of the clocks agree: the first if it is among them. Between equally
// many the later time wins, since a clock that was never set is behind.
func agreedTime(shown []time.Time) time.Time {
	agree := func(a, b time.Time) bool { return a.Sub(b).Abs() <= ClocksAgree }
	if agree(slices.MinFunc(shown, time.Time.Compare), slices.MaxFunc(shown, time.Time.Compare)) {
		return shown[0] // the usual case, without comparing each clock with each other
	}
	var best time.Time
	most := 0
	for _, t := range shown {
		n := 0
		for _, other := range shown {
			if agree(t, other) {
				n++
			}
		}
		if n > most || n == most && t.After(best) {
			best, most = t, n
		}
	}
	if agree(shown[0], best) {
		return shown[0]
	}
	return best
}

// Ahead returns how far the clock of a member is ahead of the cluster's time; "" = this host. It is 0 for a clock that
// agrees with it, or was not read.
func (c *Clock) Ahead(node string) time.Duration {
	shows := c.Local()
	if node != "" {
		c.mu.Lock()
		r, ok := c.heard[node]
		c.mu.Unlock()
		if !ok {
			return 0
		}
		shows = r.showed.Add(time.Since(r.at))
	}
	if d := shows.Sub(c.Now()); d.Abs() > ClocksAgree {
		return d.Round(time.Second)
	}
	return 0
}
