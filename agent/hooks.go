package agent

import (
	"context"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/systemd"
)

// newHooks returns nil where no hook may run: in the demo.
func (a *agent) newHooks() *hooks.Runner {
	c := hooks.Config{Dir: hooks.DefaultDir, Run: a.opts.Hooks, Cluster: a.cluster.Config.Cluster, Host: a.cluster.Config.Node, Log: a.cluster.Log}
	switch {
	case a.opts.Hooks != nil:
		c.Dir, c.Owner = a.opts.HooksDir, a.opts.HooksOwner
	case a.opts.Host == nil:
		c.Run = unitHook(systemd.NewManager())
	default:
		return nil
	}
	return hooks.New(c)
}

// unitHook runs each hook as a service of systemd. The agent has too few rights for a hook that
// switches an LED or sends mail, and systemd kills with the service what the hook started.
func unitHook(m *systemd.Manager) hooks.Program {
	return func(ctx context.Context, path string, env []string, stdin []byte, limit time.Duration) error {
		name := filepath.Base(path)
		return m.RunTask(ctx, systemd.Task{Unit: "relevo-hook-" + name + ".service", Description: "relevo: the hook " + name, Identifier: "relevo-hook",
			Command: []string{path}, Env: env, Input: stdin, Limit: limit})
	}
}
