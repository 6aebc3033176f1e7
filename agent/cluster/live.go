package cluster

import (
	"context"
	"sync/atomic"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/wait"
)

// liveConfig holds the settings in force.
type liveConfig struct{ now atomic.Pointer[settings] }

type settings struct {
	config   *config.Config
	replaced chan struct{} // closed when others are in force
}

// Load returns the settings in force.
func (l *liveConfig) Load() *config.Config { return l.now.Load().config }

// Store puts other settings in force.
func (l *liveConfig) Store(cfg *config.Config) {
	if was := l.now.Swap(&settings{cfg, make(chan struct{})}); was != nil {
		close(was.replaced)
	}
}

// Replaced returns a channel that is closed when other settings are in force.
func (l *liveConfig) Replaced() <-chan struct{} { return l.now.Load().replaced }

// Await returns as soon as the settings are as wanted, so that the loop of a feature need not wake while that is
// switched off. It returns false if ctx has ended.
func (l *liveConfig) Await(ctx context.Context, wanted func(*config.Config) bool) bool {
	for s := l.now.Load(); !wanted(s.config); s = l.now.Load() {
		if !wait.On(ctx, s.replaced) {
			return false
		}
	}
	return ctx.Err() == nil
}
