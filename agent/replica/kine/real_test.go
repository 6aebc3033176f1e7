//go:build e2e

package kine

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// TestCompactsAfterTakeover checks that the table shrinks after a promotion, whether kine
// compacts by itself or its API server asks for it.
func TestCompactsAfterTakeover(t *testing.T) {
	program := kinetest.Program(t)
	for _, by := range []string{"kine", "the API server"} {
		t.Run(by, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "state.db")
			s := kinetest.Start(t, program, path)
			for i := range 20 {
				s.Put(fmt.Sprintf("/registry/configmaps/default/c%d", i), "old")
			}
			known := s.Known()
			s.Kill()
			b, err := Bump(t.Context(), path, 2, Gap)
			if err != nil {
				t.Fatal(err)
			}
			var args []string
			if by != "kine" {
				args = []string{"--compact-interval", "0"}
			}
			s = kinetest.Start(t, program, path, args...)
			s.Adopt(known)
			// kine's compactor starts with the first watch, and reads then how far it has to
			// go.
			s.Watch(b.To+1, func() { s.Put("/registry/configmaps/default/c0", "new") })
			var last int64
			for i := range 200 {
				last = s.Put("/registry/configmaps/default/c0", fmt.Sprint(i))
			}
			if by != "kine" {
				if err := s.Compact(t.Context(), last-50); err != nil {
					t.Fatal(err)
				}
			}
			r := mustReader(t, path)
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			tick := time.NewTicker(20 * time.Millisecond)
			defer tick.Stop()
			for {
				m, err := r.Marks(ctx)
				if err != nil {
					t.Fatalf("%s has not compacted: %v", by, err)
				}
				list, _, err := r.Survivors(ctx, b.To, last, m.Compact, 1000)
				if err == nil && m.Compact > b.To && len(list) < 150 {
					return
				}
				<-tick.C
			}
		})
	}
}
