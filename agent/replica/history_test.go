package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestDivergedHistory tries four ways in which a copy is not the past of the master. Each time
// it must be set aside and copied again.
func TestDivergedHistory(t *testing.T) {
	for _, tt := range []struct {
		name, want string
		term       uint64 // of the master afterwards
		change     func(t *testing.T, old, new *kinetest.Writer)
	}{
		{"the master is behind", "the master only", 2, func(_ *testing.T, old, _ *kinetest.Writer) {
			old.Put("/registry/b", "1")
		}},
		{"the same revision is another row", "differs", 2, func(_ *testing.T, old, new *kinetest.Writer) {
			old.Put("/registry/b", "1")
			new.Put("/registry/c", "1")
		}},
		{"lost in a promotion", "the master of term 2 began without", 2, func(t *testing.T, old, new *kinetest.Writer) {
			old.Put("/registry/lost", "1")
			new.DB.Close()
			if _, err := kine.Bump(t.Context(), new.Path, 2, kine.Gap); err != nil {
				t.Fatal(err)
			}
		}},
		{"lost by the same master in a power cut", "the master of term 1 began without", 1, func(t *testing.T, old, new *kinetest.Writer) {
			old.Put("/registry/lost", "1")
			new.DB.Close()
			if _, err := kine.BumpAfterPowerCut(t.Context(), new.Path, 1, "later"); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			old := kinetest.New(t, filepath.Join(dir, "old.db"), false)
			next := kinetest.New(t, filepath.Join(dir, "new.db"), false)
			for _, w := range []*kinetest.Writer{old, next} {
				w.Put("/registry/a", "1")
			}
			tt.change(t, old, next)
			next = kinetest.New(t, next.Path, false)
			h1 := newHost(t, old, "home")
			at := address(h1)
			f := NewFollower(config(t, getter(at)))
			stop := run(t, f.Run)
			await(t, f, "the old master's head", fresh(old))
			stop()
			lost := kinetest.Dump(t, f.CopyPath())

			h2 := newHost(t, next, "home")
			h2.term.Store(tt.term)
			at.Store(h2.url)
			stop = run(t, f.Run)
			seen := func(p Position) bool { return strings.Contains(p.Err, tt.want) }
			await(t, f, "the reason", func(p Position) bool { return seen(p) || p.Term == tt.term && fresh(next)(p) })
			await(t, f, "the new master's head", func(p Position) bool { return p.Term == tt.term && fresh(next)(p) })
			stop()
			equal(t, f, next)
			list, err := kine.Asides(f.CopyPath())
			if err != nil || len(list) != 1 || kinetest.Dump(t, list[0]) != lost {
				t.Fatalf("set aside: %v, %v", list, err)
			}
		})
	}
}

// TestContinuesOverPromotion checks that a second standby keeps its copy after a promotion, if
// it had nothing that the promoted host lacked.
func TestContinuesOverPromotion(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Random(rand.New(rand.NewPCG(9, 9)), 200)
	h := newHost(t, w, "home")
	f := NewFollower(config(t, getter(address(h))))
	stop := run(t, f.Run)
	await(t, f, "the head", fresh(w))
	stop()
	w.Put("/registry/unseen", "1")
	w.DB.Close()
	// The source has the file open, so the promotion works on a copy.
	dst := filepath.Join(t.TempDir(), "state.db")

	copyDB(t, w.Path, dst)
	b, err := kine.Bump(t.Context(), dst, 2, kine.Gap)
	if err != nil {
		t.Fatal(err)
	}
	next := kinetest.New(t, dst, false)
	next.Put("/registry/new", "1")
	h2 := newHost(t, next, "home")
	h2.term.Store(2)
	f.cfg.Get = getter(address(h2))
	stop = run(t, f.Run)
	await(t, f, "the new master's head", fresh(next))
	stop()
	if list, err := kine.Asides(f.CopyPath()); err != nil || len(list) != 0 {
		t.Fatalf("set aside without need: %v, %v", list, err)
	}
	if p := f.Position(); p.Revision <= b.To {
		t.Fatalf("%+v", p)
	}
	equal(t, f, next)
}

func copyDB(t *testing.T, from, to string) {
	t.Helper()
	for _, s := range []string{"", "-wal"} {
		data, err := os.ReadFile(from + s)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(to+s, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// TestTornStretch breaks the stream while the copy passes over a stretch that the master has
// compacted. Until the copy gets past it, it must stay in the state that it had.
func TestTornStretch(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Put("/registry/a", "1")
	w.Put("/registry/b", "1")
	h := newHost(t, w, "home")
	get := getter(address(h))
	f := NewFollower(config(t, get))
	stop := run(t, f.Run)
	await(t, f, "the head", fresh(w))
	stop()
	before, pos := kinetest.Dump(t, f.CopyPath()), f.Position().Revision

	w.Delete("/registry/a") // the copy will never get this row
	for i := range 50 {
		w.Put("/registry/b", fmt.Sprint(i))
	}
	w.Compact(w.Head() - 1)
	var tries atomic.Int64
	f.cfg.Get = func(ctx context.Context, uri string) (*http.Response, error) {
		resp, err := get(ctx, uri)
		if err != nil {
			return nil, err
		}
		defer resp.Body.Close()
		var head []byte // the header and the first rows
		for range 2 {
			fr, err := readFrame(resp.Body)
			if err != nil {
				return nil, err
			}
			if fr.kind == kindSurvivors || fr.kind == kindMark {
				t.Error("the test wants rows before the survivors")
			}
			head = appendFrame(head, fr)
		}
		tries.Add(1)
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(head))}, nil
	}
	stop = run(t, f.Run)
	await(t, f, "a few tries", func(Position) bool { return tries.Load() > 3 })
	if p := f.Position(); p.Revision != pos || !p.Complete {
		t.Fatalf("%+v", p)
	}
	stop()
	if after := kinetest.Dump(t, f.CopyPath()); after != before {
		t.Fatalf("the copy became a state that never was:\n%s", kinetest.Diff(after, before))
	}
	f.cfg.Get = get
	equal(t, f, w)
}

// TestPause checks that a paused source has closed the datastore, and opens it again
// afterwards.
func TestPause(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Random(rand.New(rand.NewPCG(1, 1)), 50)
	h := newHost(t, w, "home")
	f := NewFollower(config(t, getter(address(h))))
	run(t, f.Run)
	await(t, f, "the head", fresh(w))
	w.DB.Close()
	h.src.Pause()
	if _, err := kine.Bump(t.Context(), w.Path, 2, kine.Gap); err != nil { // fails if the source still has it open
		t.Fatal(err)
	}
	h.src.Resume()
	w = kinetest.New(t, w.Path, false)
	await(t, f, "the jump", fresh(w))
}
