package agent

import (
	"context"
	"strings"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/health"
)

// watchReload reloads the configuration whenever [Options.Reload] asks for it, until ctx ends.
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

// reload reads the configuration file and applies the settings that can change at run time. It logs those that need
// a restart. A mistake in the file changes nothing.
func (a *agent) reload(ctx context.Context) {
	next, err := config.Load(a.opts.ConfigPath)
	if err != nil {
		a.cluster.Log.Error("configuration not taken over, the old one stays", "file", a.opts.ConfigPath, "err", err)
		return
	}
	next, _, _ = a.restrictToStorage(a.restrictIfGuest(next))
	applied, needRestart := a.cluster.Live.Load().Reload(next)
	a.cluster.Live.Store(applied)
	a.synchronous.ApplyConfig()
	if a.opts.Health == (health.Thresholds{}) {
		a.monitor.SetThresholds(healthThresholds(applied.Health))
	}
	if a.opts.Level != nil {
		a.opts.Level.Set(applied.Log.Level)
	}
	if a.mastership.SetPolicy(ctx, mastership.Policy(applied)) != nil {
		return // The agent is stopping.
	}
	if len(needRestart) > 0 {
		a.cluster.Log.Warn("configuration taken over but for what needs a restart of the agent",
			"file", a.opts.ConfigPath, "restart_for", strings.Join(needRestart, ","))
		return
	}
	a.cluster.Log.Info("configuration taken over", "file", a.opts.ConfigPath)
}
