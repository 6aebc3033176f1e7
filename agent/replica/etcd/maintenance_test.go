//go:build e2e

package etcd

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/etcd/etcdtest"
)

// TestMembers: a member that has joined is in no command line, and may not have started yet.
func TestMembers(t *testing.T) {
	for _, program := range etcdtest.Programs(t) {
		s := etcdtest.Start(t, program, filepath.Join(t.TempDir(), "etcd"), "n1", nil)
		got, err := Members(t.Context(), Endpoint{URL: s.URL})
		if err != nil || fmt.Sprint(got) != "[n1]" {
			t.Errorf("%s: %v, %v", program, got, err)
		}
		s.Call("/v3/cluster/member/add", map[string]any{"peerURLs": []string{"http://127.0.0.1:1"}, "isLearner": true})
		got, err = Members(t.Context(), Endpoint{URL: s.URL})
		slices.Sort(got)
		if err != nil || fmt.Sprint(got) != "[http://127.0.0.1:1 n1]" {
			t.Errorf("%s: %v, %v", program, got, err)
		}
	}
}

// TestMaintenance follows an etcd that is defragmented, and one whose disk was full. The next master can write:
// that alarm is not part of the copy.
func TestMaintenance(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		dir := t.TempDir()
		s := etcdtest.Start(t, program, filepath.Join(dir, "a"), "n1", nil)
		rnd := rand.New(rand.NewPCG(1, 1))
		write(s, rnd, 200)
		r := connect(t, s)
		c, err := OpenCopy(filepath.Join(dir, "copy", "etcd.db"))
		if err != nil {
			t.Fatal(err)
		}
		s.Compact(s.Revision() - 10)
		s.Call("/v3/maintenance/defragment", map[string]any{})
		write(s, rnd, 50)
		caughtUp(t, s, r)
		follow(t, r, c)

		s.Put("/registry/old", "1", "")
		asked := Datastore{URL: s.URL}
		before, _ := asked.Alarms(t.Context())
		s.Call("/v3/maintenance/alarm", map[string]any{"action": "ACTIVATE", "alarm": "NOSPACE"})
		if got, err := asked.Alarms(t.Context()); err != nil || len(before) > 0 || !strings.Contains(fmt.Sprint(got), "NOSPACE") {
			t.Errorf("the alarms were %q, and are %q: %v", before, got, err)
		}
		s.Delete("/registry/old") // nothing else is accepted now
		caughtUp(t, s, r)
		follow(t, r, c)
		want := s.Objects()
		s.Kill()

		next := filepath.Join(dir, "b")
		if err := os.Mkdir(next, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(c.Commit(t.Context()), Install(t.Context(), c.path, next, 2)); err != nil {
			t.Fatal(err)
		}
		s = etcdtest.Start(t, program, next, "n2", nil)
		if got := s.Objects(); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		s.Put("/registry/new", "1", "")
	})
}

// TestUsers: an etcd that wants users says so, and is not taken for an empty one.
func TestUsers(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		dir := filepath.Join(t.TempDir(), "a")
		s := etcdtest.Start(t, program, dir, "n1", nil)
		s.Put("/registry/a", "1", "")
		for _, call := range []struct {
			path    string
			request map[string]any
		}{
			{"user/add", map[string]any{"name": "root", "password": "x"}}, {"role/add", map[string]any{"name": "root"}},
			{"user/grant", map[string]any{"user": "root", "role": "root"}}, {"enable", map[string]any{}},
		} {
			s.Call("/v3/auth/"+call.path, call.request)
		}
		r, err := (&Datastore{Dir: dir, URL: s.URL}).Open(t.Context())
		if err == nil {
			_, err = r.Marks(t.Context())
		}
		if err == nil || !strings.Contains(err.Error(), "user name is empty") {
			t.Errorf("the error is %v", err)
		}
	})
}
