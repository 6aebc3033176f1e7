package update

import (
	"context"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/schedule"
	"relevo.dev/relevo/agent/config"
)

// retryPause follows an update that could not start.
const retryPause = 15 * time.Minute

// Run does the unattended work until ctx ends.
func (p *Planner) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { p.renewCertificatesInTime(ctx) })
	wg.Go(func() { p.guardCordon(ctx) })
	p.updateInWindows(ctx)
	wg.Wait()
	return nil
}

// updateInWindows starts one update in each window. If several hosts have the window, the first one leads.
func (p *Planner) updateInWindows(ctx context.Context) {
	p.inEachWindow(ctx, func(u config.Updates) config.Window { return u.Window }, func(begin, end time.Time) time.Duration {
		rest := end.Sub(p.cluster.Now())
		if err := p.cluster.RequireServer(); err != nil { // A server with the same window updates this host, too.
			p.cluster.Log.Info("this host leads no update in its window", "why", err)
			return rest
		}
		last := p.jobs.Newest(ctx)
		if last != nil && last.Verb == api.VerbUpdate && !last.Started.Before(begin) && !isRenewal(last) {
			return rest
		}
		if _, err := p.handleOrder(ctx, api.Order{Verb: api.VerbUpdate, By: "the window@" + p.cluster.Config.Node}, api.Done{}, end); err != nil {
			p.cluster.Log.Warn("the update of this window has not begun", "err", err)
			return retryPause
		}
		return rest
	})
}

// inEachWindow calls do while a window is open, and not again within the time that it returns.
func (p *Planner) inEachWindow(ctx context.Context, window func(config.Updates) config.Window, do func(begin, end time.Time) time.Duration) {
	schedule.Loop{Config: &p.cluster.Live, Now: p.cluster.Now, Started: p.cluster.Started,
		Next: func(c *config.Config, now time.Time) time.Time {
			w := window(c.Updates)
			if w.Length == 0 {
				return time.Time{}
			}
			begin, _ := w.Next(now)
			return begin
		},
		Do: func(c *config.Config, now time.Time) time.Duration {
			// The extra second keeps the work from starting again in the window's last moment.
			return do(window(c.Updates).Next(now)) + time.Second
		},
	}.Run(ctx)
}
