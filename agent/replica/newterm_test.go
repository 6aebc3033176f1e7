package replica

import (
	"context"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// agreed stands for the state that the voters agree on.
type agreed struct {
	term   atomic.Uint64
	mu     sync.Mutex
	change chan struct{}
}

func (a *agreed) changed() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.change == nil {
		a.change = make(chan struct{})
	}
	return a.change
}

func (a *agreed) commit(term uint64) {
	a.term.Store(term)
	a.changed()
	a.mu.Lock()
	defer a.mu.Unlock()
	close(a.change)
	a.change = nil
}

// TestNewTermWakes checks that a follower goes to a new master at once. Its own timers take an hour here.
func TestNewTermWakes(t *testing.T) {
	for name, old := range map[string]func(ctx context.Context) error{
		"from its pause":                 func(context.Context) error { return http.ErrServerClosed },
		"from a call to the lost master": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
			w.Put("/registry/configmaps/default/a", "1")
			next := newHost(t, w, "home")
			next.term.Store(2)
			var a agreed
			a.commit(1)
			asked := make(chan struct{}, 1)
			cfg := config(t, func(ctx context.Context, uri string) (*http.Response, error) {
				if a.term.Load() == 1 {
					asked <- struct{}{}
					return nil, old(ctx)
				}
				return getter(address(next))(ctx, uri)
			})
			cfg.Term, cfg.Changed, cfg.retryMin, cfg.retryMax = a.term.Load, a.changed, time.Hour, time.Hour
			f := NewFollower(cfg)
			run(t, f.Run)
			<-asked
			a.commit(2)
			await(t, f, "the copy of term 2", func(p Position) bool { return fresh(w)(p) && p.Term == 2 })
		})
	}
}
