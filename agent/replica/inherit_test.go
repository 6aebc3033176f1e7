package replica

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// serve serves a datastore as the master of a term, until stop is called.
func serve(t *testing.T, d Datastore, term uint64) (url *atomic.Value, stop func()) {
	src := NewSource(SourceConfig{Datastore: d, Cluster: "home", heartbeatEvery: 20 * time.Millisecond, Term: func() (uint64, bool) { return term, true }})
	stop = run(t, src.Run)
	srv := httptest.NewServer(src)
	t.Cleanup(srv.Close)
	t.Cleanup(srv.CloseClientConnections)
	url = new(atomic.Value)
	url.Store(srv.URL)
	return url, stop
}

// successor is the follower of an old master.
type successor struct {
	*Follower
	fetched   atomic.Int64 // bytes
	succeeded atomic.Bool
	changed   chan struct{}
}

// newSuccessor returns that of a host that has given back the term before the master's.
func newSuccessor(t *testing.T, dir string, own Movable, copies Copies, master *atomic.Value, term uint64) *successor {
	h := &successor{changed: make(chan struct{}, 2)}
	cfg := config(t, func(ctx context.Context, uri string) (*http.Response, error) {
		resp, err := getter(master)(ctx, uri)
		if err == nil && strings.HasPrefix(uri, pathRows) {
			resp.Body = struct {
				io.Reader
				io.Closer
			}{io.TeeReader(resp.Body, h), resp.Body}
		}
		return resp, err
	})
	cfg.Dir, cfg.Copies, cfg.Term = dir, copies, func() uint64 { return term }
	cfg.Changed = func() <-chan struct{} {
		if h.succeeded.Load() {
			return nil
		}
		return h.changed
	}
	cfg.FormerDatastore = &FormerDatastore{Own: own, Source: NewSource(SourceConfig{Datastore: own}), SuccessorTimeout: time.Hour,
		Handover: func() Handover { return Handover{Term: term - 1, Succeeded: h.succeeded.Load()} }}
	h.Follower = NewFollower(cfg)
	return h
}

func (h *successor) Write(p []byte) (int, error) {
	h.fetched.Add(int64(len(p)))
	return len(p), nil
}

// succeed tells that the new master serves.
func (h *successor) succeed() {
	h.succeeded.Store(true)
	close(h.changed)
}

func following(term uint64) func(Position) bool {
	return func(p Position) bool { return p.Complete && p.Term == term && p.FreshAt > 0 && p.Err == "" }
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// The masters of these tests write objects of objectBytes each. An old etcd lists 4 MiB of them at most.
const objects, objectBytes = 100, 10_000

func object(i int) (key, value string) {
	return fmt.Sprint("/registry/configmaps/default/c", i), strings.Repeat("x", objectBytes)
}

// TestInherit: the datastore becomes the copy only if the successor began with exactly that. Else it stays as it is,
// and the follower fetches everything.
func TestInherit(t *testing.T) {
	type sides struct {
		old, next *kinetest.Writer
		h         *successor
	}
	// leaveCopy gives the successor the copy of a master that had written this, and had jumped so far.
	leaveCopy := func(t *testing.T, s sides, gap int64) {
		w := kinetest.New(t, s.h.CopyPath(), false)
		w.Put("/registry/stale", "1")
		if err := w.DB.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := kine.Bump(t.Context(), w.Path, 1, gap); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		name   string
		before func(t *testing.T, s sides) // the successor's promotion
		moves  bool
		asides int // copies that are kept
	}{
		{"a planned change", func(*testing.T, sides) {}, true, 0},
		{"a stale copy", func(t *testing.T, s sides) { leaveCopy(t, s, 1) }, true, 0},
		{"a copy with writes that were lost", func(t *testing.T, s sides) { leaveCopy(t, s, 1000) }, true, 1},
		{"a write that the successor lacks", func(_ *testing.T, s sides) { s.old.Put("/registry/lost", "1") }, false, 0},
		{"it lacks a write", func(_ *testing.T, s sides) { s.next.Put("/registry/more", "1") }, false, 0},
		{"another history", func(_ *testing.T, s sides) { s.old.Put("/registry/a", "1"); s.next.Put("/registry/a", "2") }, false, 0},
		{"a failover", func(_ *testing.T, s sides) {
			s.h.cfg.FormerDatastore.Handover = func() Handover { return Handover{} }
		}, false, 0},
		{"the successor never serves", func(_ *testing.T, s sides) {
			s.h.cfg.FormerDatastore.Handover, s.h.cfg.FormerDatastore.SuccessorTimeout = func() Handover { return Handover{Term: 1} }, time.Millisecond
		}, false, 0},
		{"another file system", func(t *testing.T, s sides) {
			dir, err := os.MkdirTemp("/dev/shm", "relevo")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { os.RemoveAll(dir) })
			s.h.cfg.Dir = dir
			s.h.cfg.FormerDatastore.Handover = func() Handover { return Handover{Term: 1} } // it does not even wait
		}, false, 0},
		{"a program has it open", func(t *testing.T, s sides) {
			r, err := kine.OpenReader(t.Context(), s.old.Path)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { r.Close() })
		}, false, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := sides{old: kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false), next: kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)}
			for i := range objects {
				s.old.Put(object(i))
				s.next.Put(object(i))
			}
			var master atomic.Value
			s.h = newSuccessor(t, t.TempDir(), Kine(s.old.Path), nil, &master, 2)
			tt.before(t, s)
			had := kinetest.Dump(t, s.old.Path)
			for _, w := range []*kinetest.Writer{s.old, s.next} {
				if err := w.DB.Close(); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := kine.Bump(t.Context(), s.next.Path, 2, kine.Gap); err != nil {
				t.Fatal(err)
			}
			url, _ := serve(t, Kine(s.next.Path), 2)
			master.Store(url.Load())
			s.h.succeed()
			stop := run(t, s.h.Run)
			await(t, s.h.Follower, "the new master's data", following(2))
			stop()

			if diff := kinetest.Diff(kinetest.Dump(t, s.h.CopyPath()), kinetest.Dump(t, s.next.Path)); diff != "" {
				t.Errorf("the copy differs:\n%s", diff)
			}
			if n := s.h.fetched.Load(); (n < objects*objectBytes/10) != tt.moves || exists(s.old.Path) == tt.moves {
				t.Fatalf("%d bytes were fetched; the datastore is still there: %v", n, exists(s.old.Path))
			}
			if !tt.moves && kinetest.Dump(t, s.old.Path) != had {
				t.Error("the datastore was changed")
			}
			if list, err := kept.List(s.h.CopyPath()); err != nil || len(list) != tt.asides {
				t.Errorf("kept: %v, %v", list, err)
			}
			if fi, err := os.Stat(s.h.CopyPath()); err != nil || fi.Mode().Perm() != 0o600 {
				t.Errorf("the copy: %v, %v", fi, err)
			}
		})
	}
}
