package replica

import (
	"context"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/wait"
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
	go f.runBetweenFrames(t.Context(), func(ctx context.Context) error { close(busy); <-ctx.Done(); return nil })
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
	if err := f.CopyAgain(t.Context(), "it is asked for"); err != nil || f.Position().Run == before.Run {
		t.Errorf("a copy that was set aside keeps its run: %v", err)
	}
}

// slowSurvivors is a datastore that lists its survivors only when it is told to.
type slowSurvivors struct {
	Kine
	asked, answer chan struct{}
}

type slowReader struct {
	Reader
	slowSurvivors
}

func (d slowSurvivors) Open(ctx context.Context) (Reader, error) {
	r, err := d.Kine.Open(ctx)
	return slowReader{r, d}, err
}

func (r slowReader) Head(ctx context.Context) (int64, error) { return r.Reader.Head(ctx) }

func (r slowReader) Survivors(ctx context.Context, after, upTo, compact int64, limit int) ([]revlog.Survivor, bool, error) {
	wait.Wake(r.asked)
	select {
	case <-r.answer:
	case <-ctx.Done():
	}
	return r.Reader.Survivors(ctx, after, upTo, compact, limit)
}

// TestConfirmedDuringCompaction: new rows do not wait for the list of the survivors.
func TestConfirmedDuringCompaction(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	d := slowSurvivors{Kine(w.Path), make(chan struct{}, 1), make(chan struct{})}
	src := NewSource(SourceConfig{Datastore: d, Cluster: "home", heartbeatEvery: 20 * time.Millisecond, Term: func() (uint64, bool) { return 1, true }})
	srv := httptest.NewServer(src)
	t.Cleanup(srv.Close)
	run(t, src.Run)
	f := NewFollower(config(t, getter(address(&host{url: srv.URL}))))
	stop := run(t, f.Run)
	put := func() {
		w.Put("/registry/a", "1")
		_, _, _ = src.Revision(t.Context()) // as the gate does; at first the datastore may not be open
		await(t, f, "the confirmation", func(p Position) bool { return p.Confirmed == w.Head() })
	}
	for range 5 {
		put()
	}
	w.Compact(w.Head() - 1)
	<-d.asked
	for range 5 {
		put()
	}
	close(d.answer)
	await(t, f, "the head", fresh(w))
	stop()
	equal(t, f, w)
}
