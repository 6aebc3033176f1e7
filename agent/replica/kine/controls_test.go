//go:build mutants && e2e

package kine

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestNegativeControls has a client watch from a revision of writes that are lost, by a
// failover, or by a power cut after which the same host continues. With the jump and its mark
// the client is told that the revision is gone, and lists again. Without the mark the watch
// continues with the next write, and the client believes for ever in what was lost. Without the
// jump another object gets the revision.
func TestNegativeControls(t *testing.T) {
	program := kinetest.Program(t)
	dir := t.TempDir()
	old, now := filepath.Join(dir, "old.db"), filepath.Join(dir, "new.db")
	never := []string{"--compact-interval", "24h"} // otherwise kine's own compaction would tell the client
	s := kinetest.Start(t, program, old, never...)
	for i := range 20 {
		s.Put(fmt.Sprintf("/registry/configmaps/default/c%d", i), "kept")
	}
	known := s.Known()
	s.Kill()
	for _, part := range []string{"", "-wal"} { // the state of a standby, or what had reached the disk
		b, err := os.ReadFile(old + part)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(now+part, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s = kinetest.Start(t, program, old, never...)
	s.Adopt(known)
	var seen int64 // newest revision that the client saw on the old master
	for i := range 5 {
		seen = s.Put(fmt.Sprintf("/registry/configmaps/default/lost%d", i), "lost")
	}
	s.Kill()
	failover := func(path string) (Bumped, error) { return Bump(t.Context(), path, 2, Gap) }
	reboot := func(path string) (Bumped, error) { return BumpAfterPowerCut(t.Context(), path, 1, "later") }
	for _, tt := range []struct {
		name, off string
		back      func(path string) (Bumped, error)
	}{
		{"failover", "", failover}, {"failover", "compaction mark", failover},
		{"power cut", "", reboot}, {"power cut", "compaction mark", reboot}, {"power cut", "jump after a power cut", reboot},
	} {
		t.Run(tt.name+" without "+cmp.Or(tt.off, "nothing"), func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "state.db")
			for _, part := range []string{"", "-wal"} {
				b, err := os.ReadFile(now + part)
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path+part, b, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			SwitchOff(tt.off)
			defer SwitchOff("")
			b, err := tt.back(path)
			if err != nil {
				t.Fatal(err)
			}
			s := kinetest.Start(t, program, path, never...)
			s.Adopt(known)
			rev := s.Put("/registry/configmaps/default/new", "1")
			fooled := rev <= seen // another object has a revision that the client knows
			if !fooled {
				told := s.Watch(seen+1, func() { s.Put("/registry/configmaps/default/new", "2") })
				t.Logf("a watch from revision %d, of which the new master has %d, is told %+v", seen+1, b.From, told)
				fooled = told.Compacted == 0
			}
			if fooled != (tt.off != "") {
				t.Errorf("after revision %d the next one is %d, and the client is fooled: %v", seen, rev, fooled)
			}
		})
	}
}

// TestNegativeControlsRestore restores a backup from before a failover. Without the floor it jumps to the revisions
// that the failover has given out.
func TestNegativeControlsRestore(t *testing.T) {
	for _, off := range []string{"", "floor"} {
		ctx, dir := t.Context(), t.TempDir()
		w, backup := kinetest.New(t, filepath.Join(dir, "master.db"), false), filepath.Join(dir, "backup.db")
		w.Put("/registry/a", "1")
		w.Exec(`VACUUM INTO ?`, backup)
		w.DB.Close()
		if _, err := Bump(ctx, w.Path, 2, Gap); err != nil {
			t.Fatal(err)
		}
		seen := kinetest.New(t, w.Path, false).Put("/registry/a", "2")
		c, err := OpenCopy(ctx, backup)
		if err == nil {
			err = errors.Join(c.SetNotes(ctx, revlog.Notes{Term: 2, Complete: true, Floor: seen}), c.Commit(ctx), c.Close(ctx))
		}
		if err != nil {
			t.Fatal(err)
		}
		SwitchOff(off)
		_, err = Bump(ctx, backup, 3, Gap)
		if SwitchOff(""); err != nil {
			t.Fatal(err)
		}
		if next := kinetest.New(t, backup, false).Put("/registry/b", "1"); (next <= seen) != (off != "") {
			t.Errorf("without %q: after revision %d the next one is %d", off, seen, next)
		}
	}
}
