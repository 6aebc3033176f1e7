package update

import (
	"context"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

const (
	// settleTime is how long after its start an agent begins no update: the clock and the copies come first.
	settleTime = 10 * time.Minute
	// longestSleep lets it notice a clock that was set.
	longestSleep = time.Hour
	againAfter   = 15 * time.Minute
)

// Run begins what needs no person.
func (p *Planner) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { p.keepCertificates(ctx) })
	p.keepWindow(ctx)
	wg.Wait()
	return nil
}

// keepWindow begins one update in each window. Several boards may have the window: the first one leads.
func (p *Planner) keepWindow(ctx context.Context) {
	p.inEach(ctx, func(u config.Updates) config.Window { return u.Window }, func(begin, end time.Time) time.Duration {
		if j := p.jobs.Newest(ctx); j == nil || j.Verb != api.VerbUpdate || j.Started.Before(begin) || strings.HasPrefix(j.By, byCertificates) {
			if _, err := p.order(ctx, api.Order{Verb: api.VerbUpdate, By: "the window@" + p.cluster.Config.Node}, api.Done{}, end); err != nil {
				p.cluster.Log.Warn("the update of this window has not begun", "err", err)
				return againAfter
			}
		}
		return end.Sub(p.cluster.Now())
	})
}

// inEach calls do while a window is open, and not again within the time that it returns.
func (p *Planner) inEach(ctx context.Context, window func(config.Updates) config.Window, do func(begin, end time.Time) time.Duration) {
	notBefore := p.cluster.Started.Add(settleTime)
	for p.cluster.Live.Await(ctx, func(c *config.Config) bool { return window(c.Updates).Length > 0 }) {
		replaced, now := p.cluster.Live.Replaced(), p.cluster.Now().Local()
		begin, end := window(p.cluster.Live.Load().Updates).Next(now)
		sleep := max(min(longestSleep, begin.Sub(now)), time.Until(notBefore))
		if sleep <= 0 {
			pause := do(begin, end)
			notBefore = time.Now().Add(pause)
			continue
		}
		select {
		case <-ctx.Done():
		case <-replaced:
		case <-time.After(sleep):
		}
	}
}
