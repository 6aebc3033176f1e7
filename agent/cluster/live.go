package cluster

import (
	"context"
	"sync/atomic"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/wait"
)

// liveConfig holds the current configuration, which a reload replaces.
type liveConfig struct{ current atomic.Pointer[settings] }

type settings struct {
	config   *config.Config
	replaced chan struct{} // closed when a reload replaces config
}

// Load returns the current configuration.
func (l *liveConfig) Load() *config.Config { return l.current.Load().config }

// Store replaces the configuration, and wakes everything that waits for a change of it.
func (l *liveConfig) Store(cfg *config.Config) {
	if previous := l.current.Swap(&settings{cfg, make(chan struct{})}); previous != nil {
		close(previous.replaced)
	}
}

// Replaced returns a channel that is closed when the current configuration is replaced.
func (l *liveConfig) Replaced() <-chan struct{} { return l.current.Load().replaced }

// Await blocks until the configuration satisfies wanted, so that the loop of a feature need not wake while the feature
// is switched off. It returns false if ctx has ended.
func (l *liveConfig) Await(ctx context.Context, wanted func(*config.Config) bool) bool {
	for s := l.current.Load(); !wanted(s.config); s = l.current.Load() {
		if !wait.On(ctx, s.replaced) {
			return false
		}
	}
	return ctx.Err() == nil
}
