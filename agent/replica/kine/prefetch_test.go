package kine

import (
	"path/filepath"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestReadsAreObserved fails if a new version of the driver reads in another way.
func TestReadsAreObserved(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	defer startPrefetching(w.Path)()
	mustReader(t, w.Path)
	id, _ := fileIDOf(w.Path)
	if plan, _ := prefetchPlans.Load(id); plan.(*prefetchPlan).reads == 0 {
		t.Error("no read was observed")
	}
}

// TestPrefetchPlan makes the passes of a check over a file that is ten times as large as the cache.
func TestPrefetchPlan(t *testing.T) {
	const chunks = 200
	const pages = chunks * chunkBytes / 4096
	plan := newPrefetchPlan()
	for _, pass := range []struct {
		name                string
		from, step          int64
		maxMisses, maxFetch int
	}{
		{"the table, backwards", pages - 1, -1, 0, chunks + 1},
		{"an index", pages - 1, -50, pages, 0},
		{"the rows, forwards", 0, 1, pages / 100, chunks + 1},
	} {
		var cache []int64 // all that was fetched; the last ones are still there
		cached := func(chunk int64) bool { return slices.Contains(cache[max(0, len(cache)-chunks/10):], chunk) }
		misses := 0
		for page := pass.from; page >= 0 && page < pages; page += pass.step {
			cache = append(cache, slices.DeleteFunc(plan.next(page*4096), cached)...)
			if !cached(page * 4096 / chunkBytes) {
				misses++
			}
		}
		if misses > pass.maxMisses || len(cache) > pass.maxFetch {
			t.Errorf("%s: %d single pages and %d chunks were read", pass.name, misses, len(cache))
		}
	}
}
