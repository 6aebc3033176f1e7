package agent

import (
	"context"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/systemd"
)

// newHooks returns the runner of the operator's hooks. It returns nil on a simulated host, such as the demo's, unless
// [Options.Hooks] is set.
func (a *agent) newHooks() *hooks.Runner {
	cfg := hooks.Config{Dir: hooks.DefaultDir, Cluster: a.cluster.Config.Cluster, Host: a.cluster.Config.Node, Log: a.cluster.Log}
	switch {
	case a.opts.Hooks != nil:
		cfg.Run = a.opts.Hooks
		cfg.Dir = a.opts.HooksDir
		cfg.Owner = a.opts.HooksOwner
	case a.opts.Host == nil:
		cfg.Run = systemdHookRunner(systemd.NewManager())
	default:
		return nil
	}
	return hooks.New(cfg)
}

// systemdHookRunner returns a function that runs a hook as a systemd service. The agent has too few privileges for a
// hook that switches an LED or sends mail, and systemd kills the hook's child processes with the service.
func systemdHookRunner(manager *systemd.Manager) hooks.Program {
	return func(ctx context.Context, path string, env []string, stdin []byte, limit time.Duration) error {
		name := filepath.Base(path)
		return manager.RunTask(ctx, systemd.Task{
			Unit:        "relevo-hook-" + name + ".service",
			Description: "relevo: the hook " + name,
			Identifier:  "relevo-hook",
			Command:     []string{path},
			Env:         env,
			Input:       stdin,
			Limit:       limit,
		})
	}
}
