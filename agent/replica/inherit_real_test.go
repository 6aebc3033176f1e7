//go:build e2e

package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/etcd/etcdtest"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

// realMaster is a real datastore that runs.
type realMaster struct {
	own     Movable
	put     func(key, value string)
	objects func() string // with their revisions and leases
	kill    func()
	flush   func() // ends it, with all of its data in the database's file
}

// starter promotes the host whose datastore is in dir.
type starter func(dir, copyPath string, term uint64) realMaster

// TestInheritKine switches between two real kines.
func TestInheritKine(t *testing.T) { switchAround(t, KineCopies{}, startKine(t)) }

func startKine(t *testing.T) starter {
	program := kinetest.Program(t)
	return func(dir, copyPath string, term uint64) realMaster {
		path := filepath.Join(dir, "state.db")
		if term > 1 {
			if err := kine.Install(t.Context(), copyPath, path, term); err != nil {
				t.Fatal(err)
			}
			if _, err := kine.Bump(t.Context(), path, term, kine.Gap); err != nil {
				t.Fatal(err)
			}
		}
		s := kinetest.Start(t, program, path)
		return realMaster{Kine(path), func(k, v string) { s.Put(k, v) }, func() string {
			revs, _, err := s.List(t.Context(), "/registry/configmaps/")
			if err != nil {
				t.Fatal(err)
			}
			return fmt.Sprint(revs)
		}, s.Kill, func() {
			s.Kill()
			noError(t, kinetest.New(t, path, false).DB.Close())
		}}
	}
}

// TestInheritEtcd switches between two real etcds.
func TestInheritEtcd(t *testing.T) {
	for _, program := range etcdtest.Programs(t) {
		switchAround(t, EtcdCopies{}, startEtcd(t, program))
	}
}

func startEtcd(t *testing.T, program string) starter {
	return func(dir, copyPath string, term uint64) realMaster {
		if term > 1 {
			if err := etcd.Install(t.Context(), copyPath, dir, term); err != nil {
				t.Fatal(err)
			}
			if _, err := etcd.Bump(t.Context(), dir, term, kine.Gap); err != nil {
				t.Fatal(err)
			}
		}
		s := etcdtest.Start(t, program, dir, filepath.Base(dir), nil)
		lease := sync.OnceValue(func() string { return s.Grant(900) })
		return realMaster{Etcd{&etcd.Datastore{Dir: dir, URL: s.URL}}, func(k, v string) { s.Put(k, v, lease()) },
			func() string { return fmt.Sprint(s.Leases(), s.Objects()) }, s.Kill, s.Stop}
	}
}

// switchAround gives the mastership from one host to the other, back, and there again. So both are promoted with a
// copy that was their datastore.
func switchAround(t *testing.T, copies Copies, start starter) {
	root := t.TempDir()
	dirs := []string{filepath.Join(root, "a"), filepath.Join(root, "b")}
	if err := errors.Join(os.Mkdir(dirs[0], 0o700), os.Mkdir(dirs[1], 0o700)); err != nil {
		t.Fatal(err)
	}
	m := start(dirs[0], "", 1)
	url, stopSource := serve(t, m.own, 1)
	cfg := config(t, getter(url))
	cfg.Dir, cfg.Copies = dirs[1]+".replica", copies
	standby := NewFollower(cfg)
	stopStandby := run(t, standby.Run)
	for term := uint64(2); term <= 4; term++ {
		for i := range objects {
			m.put(object(int(term)*objects + i))
		}
		want := m.objects()
		m.kill() // its last writes are in its log alone
		head, err := m.own.Head(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		await(t, standby, "the last writes", func(p Position) bool { return p.Complete && p.Revision == head })
		stopStandby()
		stopSource()

		old := m.own
		m = start(dirs[(term+1)%2], standby.CopyPath(), term)
		if got := m.objects(); got != want {
			t.Fatalf("term %d: got\n%.2000s\nwant\n%.2000s", term, got, want)
		}
		url, stopSource = serve(t, m.own, term)
		h := newSuccessor(t, dirs[term%2]+".replica", old, copies, url, term)
		standby, stopStandby = h.Follower, run(t, h.Run)
		await(t, standby, "the wait for the successor", func(p Position) bool { return strings.Contains(p.Err, "next master serves") })
		if n := h.fetched.Load(); n > 0 || !exists(old.File()) {
			t.Fatalf("term %d: before the successor serves, %d bytes were fetched, or the datastore is gone", term, n)
		}
		h.succeed()
		await(t, standby, "the new master's data", following(term))
		if n := h.fetched.Load(); n > objects*objectBytes/10 || exists(old.File()) {
			t.Fatalf("term %d: %d bytes were fetched; the datastore is still there: %v", term, n, exists(old.File()))
		}
		t.Logf("term %d: %d bytes were fetched", term, h.fetched.Load())
		if c, err := standby.Compare(t.Context(), 10); err != nil || !c.Equal() || c.Rows < objects {
			t.Fatalf("term %d: %+v, %v", term, c, err)
		}
	}
}

// TestImageEtcd: bbolt writes into the file that is read, unless the follower holds its commits back.
func TestImageEtcd(t *testing.T) {
	dir := t.TempDir()
	s := etcdtest.Start(t, etcdtest.Programs(t)[0], dir, "n1", nil)
	readImages(t, EtcdCopies{}, Etcd{&etcd.Datastore{Dir: dir, URL: s.URL}}, func(k, v string) { s.Put(k, v, "") })
}
