package update

import (
	"context"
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

// Run begins one update in each window. Several boards may have the window: the first one leads.
func (p *Planner) Run(ctx context.Context) error {
	notBefore := p.cluster.Started.Add(settleTime)
	for p.cluster.Live.Await(ctx, func(c *config.Config) bool { return c.Updates.Window.Length > 0 }) {
		replaced, now := p.cluster.Live.Replaced(), p.cluster.Now().Local()
		begin, end := p.cluster.Live.Load().Updates.Window.Next(now)
		if sleep := min(longestSleep, max(begin.Sub(now), time.Until(notBefore))); sleep > 0 {
			select {
			case <-ctx.Done():
			case <-replaced:
			case <-time.After(sleep):
			}
			continue
		}
		notBefore = time.Now().Add(end.Sub(now))
		if j := p.jobs.Newest(ctx); j != nil && j.Verb == api.VerbUpdate && !j.Started.Before(begin) {
			continue
		}
		if _, err := p.order(ctx, api.Order{Verb: api.VerbUpdate, By: "the window@" + p.cluster.Config.Node}, api.Done{}, end); err != nil {
			p.cluster.Log.Warn("the update of this window has not begun", "err", err)
			notBefore = time.Now().Add(againAfter)
		}
	}
	return nil
}
