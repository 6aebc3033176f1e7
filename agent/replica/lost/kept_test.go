package lost

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// fork copies a datastore as it is at the moment, like a standby that has everything.
func fork(t *testing.T, w *kinetest.Writer, path string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	w.Exec(`VACUUM INTO ?`, path)
	kinetest.New(t, path, false).DB.Close() // switches it to WAL mode, which kine uses
}

func promote(t *testing.T, path string, term uint64, gaps int64) *kinetest.Writer {
	t.Helper()
	if _, err := kine.Bump(t.Context(), path, term, gaps*kine.Gap); err != nil {
		t.Fatal(err)
	}
	return kinetest.New(t, path, false)
}

// note writes the notes of a copy.
func note(t *testing.T, path string, n revlog.Notes) {
	t.Helper()
	c, err := kine.OpenCopy(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	n.Forks = c.Notes().Forks
	if err := errors.Join(c.SetNotes(t.Context(), n), c.Commit(t.Context()), c.Close(t.Context())); err != nil {
		t.Fatal(err)
	}
}

func places(t *testing.T) Places {
	dir := t.TempDir()
	return Places{Datastore: filepath.Join(dir, "kine", "state.db"), Copy: filepath.Join(dir, "replica", "state.db")}
}

func find(t *testing.T, p Places) Found {
	t.Helper()
	f, err := Find(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// oldMaster returns the databases of a master that was lost in term 2 and is back as a standby.
// Its datastore lies where it was, and its copy follows the new master.
func oldMaster(t *testing.T) (p Places, old, next *kinetest.Writer, common int64) {
	t.Helper()
	p = places(t)
	if err := os.Mkdir(filepath.Dir(p.Datastore), 0o700); err != nil {
		t.Fatal(err)
	}
	old = kinetest.New(t, p.Datastore, false)
	old.Put("/registry/configmaps/default/both", "1")
	old.Put("/registry/configmaps/default/gone", "1")
	fork(t, old, p.Copy)
	common = old.Head()
	old.Put("/registry/configmaps/default/both", "2")
	old.Put("/registry/secrets/default/new", "1")
	old.Delete("/registry/configmaps/default/gone")
	next = promote(t, p.Copy, 2, 1)
	return p, old, next, common
}

// TestFindAfterCut checks the writes that the master of term 2 lost in a power cut, after which
// it continued in its term. This host's copy had them, and was set aside.
func TestFindAfterCut(t *testing.T) {
	p, old, next, _ := oldMaster(t)
	old.DB.Close()
	ahead := p.Copy + ".relevo-aside-2-1"
	fork(t, next, ahead)
	seen := kinetest.New(t, ahead, false)
	common := seen.Head()
	lost := seen.Put("/registry/configmaps/default/cut", "1")
	seen.DB.Close()
	next.DB.Close()
	if _, err := kine.BumpAfterPowerCut(t.Context(), p.Copy, 2, "later"); err != nil {
		t.Fatal(err)
	}
	f := find(t, p)
	if !slices.Equal(f.Terms, []uint64{2}) || len(f.Kept) != 2 || !slices.Contains(f.Kept, Kept{Path: ahead, Term: 2, Common: common, Head: lost, Rewound: true}) {
		t.Errorf("%+v", f)
	}
}

func TestFind(t *testing.T) {
	p, old, next, common := oldMaster(t)
	f := find(t, p)
	want := Kept{Path: p.Datastore, Term: 2, Common: common, Head: old.Head()}
	if f.PresentPath != p.Copy || !slices.Equal(f.Terms, []uint64{2}) || len(f.Kept) != 1 || f.Kept[0] != want || !f.Kept[0].HasLostWrites() {
		t.Fatalf("%+v, want %+v", f, want)
	}

	// It becomes the master again, in term 4, and its old datastore is set aside.
	next.Put("/registry/configmaps/default/since", "1")
	next.DB.Close()
	old.DB.Close()
	if _, err := kine.Aside(t.Context(), p.Datastore, 4); err != nil {
		t.Fatal(err)
	}
	if err := kine.Install(t.Context(), p.Copy, p.Datastore, 4); err != nil {
		t.Fatal(err)
	}
	again := promote(t, p.Datastore, 4, 2)
	f = find(t, p)
	want.Path = p.Datastore + ".relevo-aside-4-1"
	if f.PresentPath != p.Datastore || !slices.Equal(f.Terms, []uint64{2, 4}) || len(f.Kept) != 1 || f.Kept[0] != want {
		t.Fatalf("%+v, want %+v", f, want)
	}

	// It hands over in term 5 without loss. The next master is lost in term 6, with writes that
	// this host's copy had.
	fork(t, again, p.Copy)
	seen := promote(t, p.Copy, 5, 1)
	sixth := filepath.Join(t.TempDir(), "six.db")
	fork(t, seen, sixth)
	lost := seen.Put("/registry/configmaps/default/lost", "1")
	common = lost - 1
	seen.DB.Close()
	if _, err := kine.Aside(t.Context(), p.Copy, 6); err != nil {
		t.Fatal(err)
	}
	promote(t, sixth, 6, 1).DB.Close()
	if err := os.Rename(sixth, p.Copy); err != nil {
		t.Fatal(err)
	}
	f = find(t, p)
	if f.PresentPath != p.Copy || !slices.Equal(f.Terms, []uint64{2, 4, 5, 6}) || len(f.Kept) != 3 {
		t.Fatalf("%+v", f)
	}
	if k := f.Kept[1]; k.Path != p.Datastore || k.Term != 5 || k.HasLostWrites() || k.Err != nil {
		t.Errorf("handed over without loss: %+v", k)
	}
	if k := f.Kept[2]; k != (Kept{Path: p.Copy + ".relevo-aside-6-1", Term: 6, Common: common, Head: lost}) {
		t.Errorf("the copy that was ahead: %+v", k)
	}
}

// TestFindNothing tries states in which nothing was lost, or nothing can be compared.
func TestFindNothing(t *testing.T) {
	for _, tt := range []struct {
		name string
		make func(t *testing.T, p Places)
		want error
		kept int
	}{
		{"no datastore at all", func(*testing.T, Places) {}, ErrNoReference, 0},
		{"the first master", func(t *testing.T, p Places) { kinetest.New(t, p.Datastore, false) }, nil, 0},
		{"the first copy is under way", func(t *testing.T, p Places) {
			fork(t, kinetest.New(t, p.Datastore, false), p.Copy)
			promote(t, p.Copy, 2, 1).DB.Close()
			note(t, p.Copy, revlog.Notes{Cluster: "home"})
		}, ErrNoReference, 0},
		{"the copy is damaged", func(t *testing.T, p Places) {
			kinetest.New(t, p.Datastore, false)
			if err := os.WriteFile(p.Copy, []byte(strings.Repeat("no database ", 1000)), 0o600); err != nil {
				t.Fatal(err)
			}
		}, ErrNoReference, 0},
		{"a standby whose own datastore is damaged", func(t *testing.T, p Places) {
			fork(t, kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false), p.Copy)
			note(t, p.Copy, revlog.Notes{Cluster: "home", Complete: true})
			if err := os.WriteFile(p.Datastore, []byte(strings.Repeat("no database ", 1000)), 0o600); err != nil {
				t.Fatal(err)
			}
		}, nil, 1},
		{"a master whose datastore is damaged", func(t *testing.T, p Places) {
			if err := os.WriteFile(p.Datastore, []byte(strings.Repeat("no database ", 1000)), 0o600); err != nil {
				t.Fatal(err)
			}
		}, ErrNoReference, 0},
		{"a standby that is level", func(t *testing.T, p Places) {
			w := kinetest.New(t, p.Datastore, false)
			fork(t, w, p.Copy)
			note(t, p.Copy, revlog.Notes{Cluster: "home", Complete: true})
			w.Put("/registry/a", "1")
		}, nil, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := places(t)
			for _, f := range []string{p.Datastore, p.Copy} {
				if err := os.MkdirAll(filepath.Dir(f), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			tt.make(t, p)
			f, err := Find(t.Context(), p)
			if !errors.Is(err, tt.want) || len(f.Kept) != tt.kept {
				t.Fatalf("%+v, %v", f, err)
			}
			for _, k := range f.Kept {
				if k.HasLostWrites() {
					t.Fatalf("%+v", k)
				}
			}
		})
	}
}

// TestFindBad checks that an old database that cannot be compared is listed with the reason,
// and stays unchanged.
func TestFindBad(t *testing.T) {
	for _, tt := range []struct {
		name string
		make func(t *testing.T, path string)
		want error
	}{
		{"half", func(t *testing.T, path string) {
			if err := os.Truncate(path, 3000); err != nil {
				t.Fatal(err)
			}
		}, ErrDamaged},
		{"text", func(t *testing.T, path string) {
			if err := os.WriteFile(path, []byte(strings.Repeat("no database ", 1000)), 0o600); err != nil {
				t.Fatal(err)
			}
		}, ErrDamaged},
		{"empty", func(t *testing.T, path string) {
			if err := os.Truncate(path, 0); err != nil {
				t.Fatal(err)
			}
		}, ErrDamaged},
		{"of another cluster", func(t *testing.T, path string) { note(t, path, revlog.Notes{Cluster: "work", Complete: true}) }, ErrUnrelated},
		{"of another history", func(t *testing.T, path string) {
			w := kinetest.New(t, path, false)
			w.Exec(`UPDATE kine SET value='other' WHERE id>2`)
			w.DB.Close()
		}, ErrUnrelated},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, old, next, _ := oldMaster(t)
			old.DB.Close()
			next.DB.Close()
			note(t, p.Copy, revlog.Notes{Cluster: "home", Complete: true})
			aside, err := kine.Aside(t.Context(), p.Datastore, 4)
			if err != nil {
				t.Fatal(err)
			}
			tt.make(t, aside)
			before, err := os.ReadFile(aside)
			if err != nil {
				t.Fatal(err)
			}
			f := find(t, p)
			if len(f.Kept) != 1 || !errors.Is(f.Kept[0].Err, tt.want) || f.Kept[0].HasLostWrites() {
				t.Fatalf("%+v", f)
			}
			if _, err := Diff(t.Context(), f, f.Kept[0], Options{}); !errors.Is(err, tt.want) {
				t.Fatal(err)
			}
			if after, err := os.ReadFile(aside); err != nil || string(after) != string(before) {
				t.Fatal("it was changed:", err)
			}
		})
	}
}

func TestDiverged(t *testing.T) {
	forks := func(text string) (out []revlog.Fork) {
		for w := range strings.FieldsSeq(text) {
			var f revlog.Fork
			if _, err := fmt.Sscanf(w, "%d:%d:%d", &f.Term, &f.From, &f.Gap); err != nil {
				t.Fatal(err)
			}
			out = append(out, f)
		}
		return out
	}
	var many []string
	for i := range revlog.MaxForks {
		many = append(many, fmt.Sprintf("%d:%d:%d", i+20, i*1000+100, i*1000+1000))
	}
	for _, tt := range []struct {
		name, old, present string
		term               uint64
		common             int64
		err                error
	}{
		{"the same", "2:10:1010", "2:10:1010", 0, 0, nil},
		{"none", "", "", 0, 0, nil},
		{"the first master", "", "2:10:1010", 2, 10, nil},
		{"the first of several", "", "2:10:1010 3:1020:2010", 2, 10, nil},
		{"a later one", "2:10:1010", "2:10:1010 3:1020:2010 5:2030:4010", 3, 1020, nil},
		{"a promotion that came to nothing", "2:10:1010 3:1020:2010", "2:10:1010 4:1030:3010", 4, 1020, nil},
		{"and had more", "2:10:1010 3:1040:2010", "2:10:1010 4:1030:3010", 4, 1030, nil},
		{"it is the newer one", "2:10:1010 3:1020:2010", "2:10:1010", 0, 0, ErrNoReference},
		{"the same term, another promotion", "2:10:1010", "2:12:1012", 2, 10, nil},
		{"forgotten", "", strings.Join(many, " "), 0, 0, ErrUnrelated},
		{"forgotten by one", "", strings.Join(many[1:], " "), 21, 1100, nil},
		{"the end of a long list", strings.Join(many[:9], " "), strings.Join(many, " "), 29, 9100, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			term, common, err := findDivergence(revlog.Notes{Forks: forks(tt.old)}, revlog.Notes{Forks: forks(tt.present)})
			if term != tt.term || common != tt.common || !errors.Is(err, tt.err) {
				t.Fatalf("term %d, common %d, %v", term, common, err)
			}
		})
	}
}

// TestFindAdopted: the lost master's datastore went through term 1001 of an earlier cluster.
func TestFindAdopted(t *testing.T) {
	for _, earlier := range []string{"", "earlier"} {
		p := places(t)
		first := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
		first.Put("/registry/configmaps/default/both", "1")
		fork(t, first, p.Datastore)
		note(t, p.Datastore, revlog.Notes{Cluster: earlier, Complete: true})
		old := promote(t, p.Datastore, 1001, 1)
		fork(t, old, p.Copy)
		old.Put("/registry/secrets/default/new", "1")
		note(t, p.Copy, revlog.Notes{Cluster: "home", Complete: true})
		promote(t, p.Copy, 2, 1)
		if f := find(t, p); f.PresentPath != p.Copy || len(f.Kept) != 1 || f.Kept[0].Term != 2 || f.Kept[0].LostWrites() != 1 {
			t.Errorf("after cluster %q: %+v", earlier, f)
		}
	}
}
