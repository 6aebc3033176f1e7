//go:build e2e

package lost

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/etcd/etcdtest"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
)

// TestRealEtcd kills a real etcd with writes that its successor, another real etcd, never saw.
func TestRealEtcd(t *testing.T) {
	for _, program := range etcdtest.Programs(t) {
		t.Run(program, func(t *testing.T) {
			dir := t.TempDir()
			own, next, copyPath := filepath.Join(dir, "etcd"), filepath.Join(dir, "next"), filepath.Join(dir, "replica", "etcd.db")
			put := func(s *etcdtest.Server, name, data string) {
				s.Put("/registry/configmaps/default/"+name, string(stored(t, "v1", "ConfigMap", []byte(data))), "")
			}
			s := etcdtest.Start(t, program, own, "n1", nil)
			for i := range 40 {
				put(s, fmt.Sprint("k", i%20), fmt.Sprint(i))
			}
			common := s.Revision()
			s.Stop()
			r, err := etcd.OpenFile(etcd.Database(own))
			if err != nil {
				t.Fatal(err)
			}
			copyAll(t, r, copyPath, 1)

			s = etcdtest.Start(t, program, own, "n1", nil)
			put(s, "k1", "changed")
			put(s, "k1", "changed again")
			s.Delete("/registry/configmaps/default/k2")
			put(s, "new", "made")
			s.Put("/registry/leases/kube-system/x", "noise", "")
			s.Kill() // most of this is in its log alone

			if err := os.Mkdir(next, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := etcd.Install(t.Context(), copyPath, next, 2); err != nil {
				t.Fatal(err)
			}
			if _, err := etcd.Bump(t.Context(), next, 2, kine.Gap); err != nil {
				t.Fatal(err)
			}
			s = etcdtest.Start(t, program, next, "n2", nil)
			put(s, "k1", "newer")
			d := etcd.Datastore{Dir: next, URL: s.URL}
			if r, err = d.Open(t.Context()); err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			copyAll(t, r, copyPath, 2)

			f, err := Find(t.Context(), Places{Datastore: filepath.Join(own, "member"), Copy: copyPath, Store: Etcd{Own: &etcd.Datastore{Dir: own}}})
			if err != nil {
				t.Fatal(err)
			}
			if len(f.Kept) != 1 || !f.Kept[0].HasLostWrites() || f.Kept[0].Term != 2 || f.Kept[0].Common != common {
				t.Fatalf("%+v", f)
			}
			report, err := Diff(t.Context(), f, f.Kept[0], Options{})
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, o := range report.Objects {
				got = append(got, fmt.Sprintf("%s %s %s, now %s, %d writes", o.Op, o.Kind, o.Name, o.Now, o.Writes))
			}
			want := "update ConfigMap k1, now newer, 2 writes; delete  k2, now older, 1 writes; create ConfigMap new, now absent, 1 writes"
			if strings.Join(got, "; ") != want || len(report.RoutineWrites) != 1 {
				t.Errorf("got  %s, %v\nwant %s", strings.Join(got, "; "), report.RoutineWrites, want)
			}
			out := filepath.Join(dir, "lost")
			if err := Write(t.Context(), &report, out); err != nil {
				t.Fatal(err)
			}
			files, err := filepath.Glob(filepath.Join(out, "configmaps/default/k1.*.raw"))
			if err != nil || len(files) != 1 {
				t.Fatal(files, err)
			}
			if b, err := os.ReadFile(files[0]); err != nil || !strings.Contains(string(b), "changed again") {
				t.Errorf("%q, %v", b, err)
			}
		})
	}
}

// copyAll makes a standby's copy of what a reader has.
func copyAll(t *testing.T, r *etcd.Reader, path string, term uint64) {
	t.Helper()
	ctx := t.Context()
	c, err := etcd.OpenCopy(path)
	if err != nil {
		t.Fatal(err)
	}
	for more := true; more; {
		b, err := r.Batch(ctx, c.Revision())
		if err := errors.Join(err, c.Apply(ctx, b.Rows), c.SetCompactionMark(ctx, []revlog.CompactRow{{Revision: b.Compact}}, 0)); err != nil {
			t.Fatal(err)
		}
		more = b.More
	}
	forks, err := r.Forks(ctx)
	if err := errors.Join(err, c.SetNotes(ctx, revlog.Notes{Cluster: "home", Complete: true, Term: term, Forks: forks}), c.Commit(ctx)); err != nil {
		t.Fatal(err)
	}
}
