package agent

import (
	"context"
	"strings"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/health"
)

// watchReload reads the configuration again on request. A mistake in the file changes nothing.
func (a *agent) watchReload(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-a.opts.Reload:
		}
		a.notify.Reloading()
		a.reload(ctx)
		a.notify.Ready()
	}
}

func (a *agent) reload(ctx context.Context) {
	next, err := config.Load(a.opts.ConfigPath)
	if err != nil {
		a.cluster.Log.Error("configuration not taken over, the old one stays", "file", a.opts.ConfigPath, "err", err)
		return
	}
	next, _, _ = a.remembered(a.permitted(next))
	now, waiting := a.cluster.Live.Load().Reload(next)
	a.cluster.Live.Store(now)
	a.synchronous.Reconsider()
	if a.opts.Health == (health.Thresholds{}) {
		a.monitor.SetThresholds(thresholds(now.Health))
	}
	if a.opts.Level != nil {
		a.opts.Level.Set(now.Log.Level)
	}
	if a.mastership.SetPolicy(ctx, mastership.Policy(now)) != nil {
		return // the agent ends
	}
	if len(waiting) > 0 {
		a.cluster.Log.Warn("configuration taken over but for what needs a restart of the agent", "file", a.opts.ConfigPath, "restart_for", strings.Join(waiting, ","))
		return
	}
	a.cluster.Log.Info("configuration taken over", "file", a.opts.ConfigPath)
}
