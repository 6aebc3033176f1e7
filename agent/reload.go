package agent

import (
	"context"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/health"
)

// appliedConfig is the component that knows how much of the files the agent has taken over. Unlike the live
// configuration, it has the roles that this host cannot have, so that they do not look like a change of the files.
type appliedConfig struct {
	mu      sync.Mutex
	config  *config.Config
	waiting []string // the keys of the last reload that need a restart
}

// reload takes over next as far as the agent can, and returns the keys that wait for a restart.
func (c *appliedConfig) reload(next *config.Config) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.config, c.waiting = c.config.Reload(next)
	return c.waiting
}

// Register answers `relevo config check`.
func (c *appliedConfig) Register(mux *rpc.Mux) {
	mux.Questions = append(mux.Questions, server.Answer(api.PathSettings, func(context.Context) (api.Settings, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		return api.Settings{Settings: c.config.Settings()}, nil
	}))
}

// Problems names the keys that wait for a restart.
func (c *appliedConfig) Problems() []api.Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waiting) == 0 {
		return nil
	}
	keys := strings.Join(c.waiting, ", ")
	return []api.Problem{{
		Severity: api.Warning,
		Code:     api.CodeRestartPending,
		Values:   api.Values{Name: keys},
		What:     "changed settings wait for a restart of the agent: " + keys,
		Why:      "a reload does not apply them, so the agent goes on with their old values",
		Do:       "`sudo relevo config check`, then `sudo systemctl restart relevo`",
	}}
}

// watchReload reloads the configuration whenever [Options.Reload] asks for it, until ctx ends.
func (a *agent) watchReload(ctx context.Context) error {
	a.recordRoles()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-a.opts.Reload:
		}
		a.notify.Reloading()
		a.reload(ctx)
		a.notify.Ready()
		a.recordRoles()
	}
}

// recordRoles writes down the configuration that is in force, so that a later one cannot drop a role unnoticed. An agent
// without a configuration file needs no record.
func (a *agent) recordRoles() {
	if a.opts.ConfigPath == "" {
		return
	}
	if err := a.cluster.Live.Load().RecordRoles(); err != nil {
		a.cluster.Log.Warn("the roles of this host were not recorded", "err", err)
	}
}

// reload reads the configuration and applies the settings that can change at run time. It logs those that need
// a restart. A mistake in a file changes nothing.
func (a *agent) reload(ctx context.Context) {
	next, err := config.LoadForAgent(a.opts.ConfigPath)
	if err != nil {
		a.cluster.Log.Error("configuration not taken over, the old one stays", "file", a.opts.ConfigPath, "err", err)
		return
	}
	needRestart := a.applied.reload(next)
	next, _, _ = a.restrictToStorage(a.restrictToRank(next))
	applied, _ := a.cluster.Live.Load().Reload(next)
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
