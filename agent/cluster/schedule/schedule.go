// Package schedule runs work at a local time of day. It follows changes of the configuration, the clock and the time zone.
package schedule

import (
	"context"
	"os"
	"strings"
	"time"

	"relevo.dev/relevo/agent/config"
)

// settleTime is how long a new agent starts no scheduled work, so that disks, clock and replicas are ready.
const settleTime = 10 * time.Minute

// zoneStep divides the offset of every time zone. A loop that wakes a multiple of it before the due time is therefore
// awake at the due time of any other zone.
const zoneStep = 15 * time.Minute

// Zone returns the host's current time zone, unlike [time.Local], which is read once. TZ overrides /etc/localtime.
func Zone() *time.Location {
	path := "/etc/localtime"
	if tz, set := os.LookupEnv("TZ"); set {
		path = strings.TrimPrefix(tz, ":")
	}
	if !strings.HasPrefix(path, "/") { // the name of a zone
		return time.Local
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return time.UTC // as the C library does
	}
	zone, err := time.LoadLocationFromTZData("Local", data)
	if err != nil {
		return time.Local
	}
	return zone
}

// Config is a configuration that can be reloaded.
type Config interface {
	Load() *config.Config
	Replaced() <-chan struct{}
}

// Loop is one kind of scheduled work.
type Loop struct {
	Config  Config
	Now     func() time.Time // the cluster's clock
	Started time.Time        // when the agent started
	// Next returns when the work is due, which may be in the past, or zero for never. now is in the host's time zone.
	Next func(c *config.Config, now time.Time) time.Time
	// Do does the work, and returns the minimum time from this start to the next.
	Do func(c *config.Config, now time.Time) time.Duration
	// Trigger starts the work at once. It may be nil.
	Trigger <-chan struct{}
}

// Run runs the loop until ctx ends. It sets no timer while nothing is scheduled.
func (l Loop) Run(ctx context.Context) {
	notBefore := l.Started.Add(settleTime)
	triggered := false
	for ctx.Err() == nil {
		replaced := l.Config.Replaced() // before Load, so that no reload is missed
		cfg := l.Config.Load()
		now := l.Now().In(Zone())
		due := l.Next(cfg, now)
		sleep := max(due.Sub(now), time.Until(notBefore))
		if triggered || !due.IsZero() && sleep <= 0 {
			triggered = false
			start := time.Now()
			notBefore = start.Add(l.Do(cfg, now))
			continue
		}
		var timer <-chan time.Time
		if !due.IsZero() {
			timer = time.After(max((sleep-1)%zoneStep+1, time.Until(notBefore)))
		}
		select {
		case <-ctx.Done():
		case <-replaced:
		case <-timer:
		case <-l.Trigger:
			triggered = true
		}
	}
}
