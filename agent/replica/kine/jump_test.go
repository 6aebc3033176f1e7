package kine

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestBumpAfterCut checks that within one term revisions jump once for each boot.
func TestBumpAfterCut(t *testing.T) {
	ctx := t.Context()
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Put("/registry/a", "1")
	w.DB.Close()
	first, err := Bump(ctx, w.Path, 3, Gap)
	if err != nil {
		t.Fatal(err)
	}
	last := first.To
	for _, boot := range []string{"one", "one", "two", "two"} { // twice: the agent was killed after the jump
		b, err := BumpAfterPowerCut(ctx, w.Path, 3, boot)
		if err != nil {
			t.Fatal(err)
		}
		if boot == "one" && (b.From != first.To || b.To != first.To+powerCutGap) || boot == "two" && (b.From != first.To+powerCutGap || b.To != first.To+2*powerCutGap) {
			t.Errorf("in boot %s: %+v after %+v", boot, b, first)
		}
		last = b.To
	}
	info, err := Verify(ctx, w.Path, true)
	if err != nil || info.MaxID != last || info.Compact != last-1 || len(info.Notes.Forks) != 3 {
		t.Errorf("%+v, %v", info, err)
	}
	// The promotion of this term was done long ago; only that of the next one jumps.
	if b, err := Bump(ctx, w.Path, 3, Gap); err != nil || b.To != last {
		t.Errorf("%+v, %v", b, err)
	}
	if b, err := Bump(ctx, w.Path, 4, Gap); err != nil || b.From != last {
		t.Errorf("%+v, %v", b, err)
	}
	if _, err := BumpAfterPowerCut(ctx, w.Path, 3, "three"); err == nil {
		t.Error("an older term could jump")
	}
	if _, err := BumpAfterPowerCut(ctx, w.Path, 4, ""); err == nil {
		t.Error("a run of the kernel without a name could jump")
	}
}

// TestJumpsDoNotMeet cuts the power of a master again and again. Each time it writes a little
// that its standby does not see. When that is promoted, it must not use any of these revisions
// again, and must refuse a client that has seen one.
func TestJumpsDoNotMeet(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	w := kinetest.New(t, filepath.Join(dir, "master.db"), false)
	w.Put("/registry/a", "1")
	standby := filepath.Join(dir, "standby.db")
	w.Exec(`VACUUM INTO ?`, standby)
	var seen int64
	for boot := range 5 {
		w.DB.Close()
		if _, err := BumpAfterPowerCut(ctx, w.Path, 1, fmt.Sprint("boot ", boot)); err != nil {
			t.Fatal(err)
		}
		w = kinetest.New(t, w.Path, false)
		seen = w.Put("/registry/a", fmt.Sprint(boot))
	}
	if _, err := Bump(ctx, standby, 2, Gap); err != nil {
		t.Fatal(err)
	}
	if info, err := Verify(ctx, standby, true); err != nil || seen >= info.Compact {
		t.Errorf("the old master gave out revision %d, the new one refuses those below %d, %v", seen, info.Compact, err)
	}
}

// TestBumpAfterCutWithoutData cuts the power before kine has created its table, or the first
// row in it. No client has seen a revision, and kine creates the rest itself.
func TestBumpAfterCutWithoutData(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty.db")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Exec(`DELETE FROM kine`)
	w.DB.Close()
	for _, path := range []string{empty, w.Path} {
		if b, err := BumpAfterPowerCut(t.Context(), path, 1, "one"); err != nil || b != (Bumped{}) {
			t.Errorf("%s: %+v, %v", path, b, err)
		}
	}
	if _, err := Bump(t.Context(), w.Path, 2, Gap); err == nil {
		t.Error("a promotion took a copy without an end")
	}
}

// TestAddFork checks that however many jumps there were, every revision that they left out
// stays known.
func TestAddFork(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var forks []revlog.Fork
	var left []int64 // a revision within each jump
	at := int64(0)
	for term := range uint64(3 * revlog.MaxForks) {
		f := revlog.Fork{Term: term + 1, From: at + r.Int64N(100)}
		f.Gap = f.From + 2 + r.Int64N(100)
		left, at = append(left, f.From+1), f.Gap
		before := slices.Clone(forks)
		if forks = revlog.AddFork(forks, f); len(forks) > revlog.MaxForks || forks[len(forks)-1] != f {
			t.Fatalf("%+v", forks)
		}
		if term < revlog.MaxForks && !slices.Equal(forks[:term], before) {
			t.Fatalf("changed without need: %+v", forks)
		}
		for _, rev := range left {
			if !slices.ContainsFunc(forks, func(f revlog.Fork) bool { return f.Contains(rev) }) {
				t.Fatalf("after %d jumps revision %d counts as whole: %+v", term+1, rev, forks)
			}
		}
		n, back := revlog.Notes{Forks: forks}, revlog.Notes{}
		for _, kv := range n.Pairs() {
			if err := back.Set(kv[0], kv[1]); err != nil {
				t.Fatal(err)
			}
		}
		if !back.Equal(&n) {
			t.Fatalf("%+v", back)
		}
	}
}
