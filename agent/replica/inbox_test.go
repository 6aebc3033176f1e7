package replica

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestConfirmedFromMemory: rows are confirmed while the card is busy, and a promotion that begins then has them.
func TestConfirmedFromMemory(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	cfg := config(t, getter(address(newHost(t, w, "home"))))
	cfg.SyncEvery = time.Hour
	f := NewFollower(cfg)
	stop := run(t, f.Run)
	await(t, f, "the head", func(p Position) bool { return p.Confirmed == w.Head() })
	before := f.Position()

	busy := make(chan struct{})
	go f.onStream(t.Context(), func(ctx context.Context) error { close(busy); <-ctx.Done(); return nil })
	<-busy
	for range 30 { // a frame each
		w.Put("/registry/a", "1")
		await(t, f, "the confirmation", func(p Position) bool { return p.Confirmed == w.Head() })
	}
	if p := f.Position(); p.Revision != before.Revision {
		t.Fatalf("the card was not busy: %+v", p)
	}
	stop()
	info, err := kine.Verify(t.Context(), f.CopyPath(), true)
	if p := f.Position(); err != nil || info.MaxID != w.Head() || p.Run != before.Run || p.Confirmed != 0 {
		t.Errorf("the copy ends at %d (%v), and %d was confirmed; %+v, before %+v", info.MaxID, err, w.Head(), p, before)
	}

	run(t, f.Run)
	await(t, f, "the head", func(p Position) bool { return p.Confirmed == w.Head() })
	if err := f.Anew(t.Context(), "it is asked for"); err != nil || f.Position().Run == before.Run {
		t.Errorf("a copy that was set aside keeps its run: %v", err)
	}
}
