//go:build e2e

package etcd

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/replica/etcd/etcdtest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestBecomeCopy turns the data of a killed etcd into a copy, is cut off after each step, and begins again. Then an
// etcd of another name starts on the copy, with all objects and leases and without the alarm of the old member.
func TestBecomeCopy(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		ctx, root := t.Context(), t.TempDir()
		dir, copyPath := filepath.Join(root, "a"), filepath.Join(root, "etcd.db")
		s := etcdtest.Start(t, program, dir, "n1", nil)
		rnd := rand.New(rand.NewPCG(1, 2))
		write(s, rnd, 100)
		s.Compact(s.Revision() - 20)
		s.Call("/v3/maintenance/alarm", map[string]any{"action": "ACTIVATE", "memberID": "1", "alarm": "NOSPACE"})
		s.Stop()
		s = etcdtest.Start(t, program, dir, "n1", nil)
		for i := range 9 { // the alarm allows only this
			s.Delete(fmt.Sprint("/registry/pods/default/p", i))
		}
		want, leases := s.Objects(), s.Leases()
		s.Kill()

		notes := revlog.Notes{Cluster: "home", Term: 1, Complete: true}
		steps := stepsToCopy(ctx, dir, copyPath, notes)
		for cut, moved := 1, false; !moved; cut++ {
			for _, step := range steps[:cut] {
				if err := step(); err != nil {
					t.Fatal(err)
				}
			}
			r, err := OpenMember(ctx, memberDir(dir))
			if moved = err != nil; moved {
				r, err = OpenFile(copyPath)
			}
			if err != nil {
				t.Fatal(err)
			}
			if got := dump(t, r); got != want {
				t.Fatalf("after %d steps: got\n%s\nwant\n%s", cut, got, want)
			}
		}
		if in, err := Verify(ctx, copyPath, true); err != nil || !in.Notes.Equal(&notes) || in.Compact == 0 {
			t.Fatalf("%+v, %v", in, err)
		}
		if _, err := os.Stat(memberDir(dir)); err != nil {
			t.Fatalf("the last cut has left nothing for a promotion to set aside: %v", err)
		}
		if _, err := Aside(dir, 3); err != nil {
			t.Fatal(err)
		}
		if err := Install(ctx, copyPath, dir, 3); err != nil {
			t.Fatal(err)
		}
		if _, err := Bump(ctx, dir, 3, 1000); err != nil {
			t.Fatal(err)
		}
		s = etcdtest.Start(t, program, dir, "n2", nil)
		if got := s.Objects(); got != want || !slices.Equal(s.Leases(), leases) {
			t.Fatalf("got\n%s%v\nwant\n%s%v", got, s.Leases(), want, leases)
		}
		s.Put("/registry/new", "1", "")
		if names, err := Members(ctx, Endpoint{URL: s.URL}); err != nil || !slices.Equal(names, []string{"n2"}) {
			t.Fatalf("the members are %q, %v", names, err)
		}
	})
}

// TestWriteNotes: without the term of an earlier cluster, the data of a killed etcd jumps for a lower one, and loses
// nothing.
func TestWriteNotes(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		dir := filepath.Join(t.TempDir(), "etcd")
		s := etcdtest.Start(t, program, dir, "n1", nil)
		for _, term := range []uint64{1001, 2} {
			s.Put(fmt.Sprint("/registry/", term), "1", "")
			want := fmt.Sprint(s.Objects())
			s.Kill()
			if err := WriteNotes(dir, revlog.Notes{}); err != nil {
				t.Fatal(err)
			}
			jump, err := Bump(t.Context(), dir, term, 1000)
			if err != nil {
				t.Fatal(err)
			}
			s = etcdtest.Start(t, program, dir, "n1", nil)
			if got := fmt.Sprint(s.Objects()); got != want || s.Revision() < jump.To {
				t.Errorf("term %d: revision %d after %+v, objects %s, want %s", term, s.Revision(), jump, got, want)
			}
		}
	})
}
