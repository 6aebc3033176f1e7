package agent

import (
	"context"
	"os"
	"strings"
	"sync"
	"time"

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

// configFile remembers whether the configuration file has a mistake, until the file changes.
type configFile struct {
	mu      sync.Mutex
	changed time.Time
	err     error
}

// check returns what is wrong with the file as it is now. A mistake that nobody notices stops the next
// start of the agent.
func (f *configFile) check(path string) error {
	st, err := os.Stat(path)
	if path == "" || err != nil {
		return nil // no file, as in tests; or it is being replaced
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if at := st.ModTime(); !at.Equal(f.changed) {
		f.changed = at
		_, f.err = config.Load(path)
	}
	return f.err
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
