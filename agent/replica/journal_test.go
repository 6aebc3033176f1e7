package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// journaled returns the configuration of a standby that commits only when it has to.
func journaled(t *testing.T, d Datastore) FollowerConfig {
	url, _ := serve(t, d, 1)
	cfg := config(t, getter(url))
	cfg.SyncEvery = time.Hour
	cfg.JournalDir = filepath.Join(t.TempDir(), "journal")
	return cfg
}

func awaitConfirmed(t *testing.T, f *Follower, d Datastore) {
	t.Helper()
	head, err := d.Head(t.Context())
	noError(t, err)
	await(t, f, "the confirmation", func(p Position) bool { return p.Confirmed == head })
}

// killed returns the configuration for the files that f would leave if it were killed now. Its master is gone.
func killed(t *testing.T, f *Follower) FollowerConfig {
	cfg := f.cfg
	cfg.Dir = t.TempDir()
	cfg.JournalDir = t.TempDir()
	cfg.Get = func(context.Context, string) (*http.Response, error) { return nil, errors.New("no route to host") }
	noError(t, f.runBetweenFrames(t.Context(), func(context.Context) error {
		return errors.Join(os.CopyFS(cfg.Dir, os.DirFS(f.cfg.Dir)), os.CopyFS(cfg.JournalDir, os.DirFS(f.cfg.JournalDir)))
	}))
	return cfg
}

// restart returns the position of the next agent.
func restart(t *testing.T, cfg FollowerConfig) Position {
	f := NewFollower(cfg)
	defer run(t, f.Run)()
	await(t, f, "the replica", func(p Position) bool { return !p.Unopened })
	return f.Position()
}

// confirmUncommitted returns a standby that has confirmed rows of several segments, and has written none to its card.
func confirmUncommitted(t *testing.T, journalDir string) *Follower {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	cfg := journaled(t, Kine(w.Path))
	cfg.JournalDir = filepath.Join(journalDir, "journal")
	f := NewFollower(cfg)
	run(t, f.Run)
	awaitConfirmed(t, f, Kine(w.Path))
	before := f.Position().Committed
	for range 12 {
		w.Put("/registry/a", strings.Repeat("x", 100_000))
	}
	awaitConfirmed(t, f, Kine(w.Path))
	if p := f.Position(); p.Committed != before {
		t.Fatalf("it has committed: %+v", p)
	}
	return f
}

// TestJournal: the next agent keeps the run only if it has all that was confirmed.
func TestJournal(t *testing.T) {
	f := confirmUncommitted(t, t.TempDir())
	was := f.Position()
	for name, c := range map[string]struct {
		change func(cfg *FollowerConfig, segments []string) error
		keeps  bool
	}{
		"whole":           {func(*FollowerConfig, []string) error { return nil }, true},
		"trailing bytes":  {func(_ *FollowerConfig, s []string) error { return os.Truncate(s[len(s)-1], 2*segmentBytes) }, true},
		"cut off":         {func(_ *FollowerConfig, s []string) error { return os.Truncate(s[len(s)-1], 100) }, false},
		"a hole":          {func(_ *FollowerConfig, s []string) error { return os.Remove(s[0]) }, false},
		"changed":         {func(_ *FollowerConfig, s []string) error { return zeroPage(s[0], 2) }, false},
		"rebooted":        {func(cfg *FollowerConfig, _ []string) error { return os.RemoveAll(cfg.JournalDir) }, false},
		"no replica":      {func(cfg *FollowerConfig, _ []string) error { return os.RemoveAll(cfg.Dir) }, false},
		"another cluster": {func(cfg *FollowerConfig, _ []string) error { cfg.Cluster = "other"; return nil }, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := killed(t, f)
			noError(t, c.change(&cfg, NewFollower(cfg).journal.segmentPaths()))
			for range 2 {
				if p := restart(t, cfg); (p.Run == was.Run) != c.keeps || (p.Committed == was.Confirmed) != c.keeps {
					t.Errorf("%+v, before %+v", p, was)
				}
			}
		})
	}
	t.Run("promoted at once", func(t *testing.T) {
		next := NewFollower(killed(t, f))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := next.Run(ctx); err != nil || next.Position().Committed != was.Confirmed {
			t.Errorf("%+v, %v", next.Position(), err)
		}
	})
	for _, path := range append(f.journal.segmentPaths(), f.journal.dir, f.journal.promisePath()) {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s is not private: %v", path, err)
		}
	}
	await(t, f, "the rows", func(p Position) bool { return p.Revision == was.Confirmed })
	noError(t, f.runBetweenFrames(t.Context(), f.commit))
	if left := f.journal.segmentPaths(); len(left) > 0 {
		t.Errorf("a commit leaves %v", left)
	}
}

// TestJournalAfterJump: the journal cannot hold a compacted stretch or a new term, so they are committed first.
func TestJournalAfterJump(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	own := Kine(w.Path)
	cfg := journaled(t, own)
	for term := uint64(1); term <= 2; term++ {
		url, _ := serve(t, own, term)
		cfg.Get = getter(url)
		f := NewFollower(cfg)
		stop := run(t, f.Run)
		awaitConfirmed(t, f, own)
		head := w.Put("/registry/a", "1")
		awaitConfirmed(t, f, own)
		if p := restart(t, killed(t, f)); p.Revision != head || p.Term != term || p.Run != f.Position().Run {
			t.Fatalf("term %d: %+v, before %+v", term, p, f.Position())
		}
		stop()
		next := filepath.Join(t.TempDir(), "state.db")
		noError(t, kine.Snapshot(t.Context(), w.Path, next))
		_, err := kine.Bump(t.Context(), next, term+1, kine.Gap)
		noError(t, err)
		w = kinetest.New(t, next, false)
		own = Kine(next)
	}
}

// TestJournalWithoutRoom: the standby confirms all the same, leaves the reserve alone, and its next agent claims nothing.
func TestJournalWithoutRoom(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	for size, segments := range map[string]int{"21600k": 1, "4k": 0} {
		t.Run(size, func(t *testing.T) {
			dir := t.TempDir()
			noError(t, unix.Mount("run", dir, "tmpfs", 0, "size="+size))
			t.Cleanup(func() { noError(t, unix.Unmount(dir, unix.MNT_DETACH)) })
			noError(t, os.WriteFile(filepath.Join(dir, "other"), []byte{1}, 0o600))
			f := confirmUncommitted(t, dir)
			if p := restart(t, killed(t, f)); p.Run == f.Position().Run || !p.Complete || len(f.journal.segmentPaths()) != segments {
				t.Errorf("%+v with %v", p, f.journal.segmentPaths())
			}
		})
	}
}

func FuzzJournal(f *testing.F) {
	j := newJournal("", "home", slog.New(slog.DiscardHandler))
	f.Add(appendFrame(binary.BigEndian.AppendUint64(nil, 6), &frame{kind: kindRows, rows: []revlog.Row{{ID: 7, Name: "a"}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, r := range j.parseSegment(j.appendChecksum(b[:len(b):len(b)])) {
			if r.kind != kindRows || len(r.rows) == 0 {
				t.Fatalf("%+v", r)
			}
		}
	})
}
