//go:build e2e

package etcd

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/etcd/etcdtest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// each runs a test with every etcd that there is.
func each(t *testing.T, f func(t *testing.T, program string)) {
	for _, p := range etcdtest.Programs(t) {
		t.Run(filepath.Base(filepath.Dir(p))+filepath.Base(p), func(t *testing.T) { f(t, p) })
	}
}

func connect(t testing.TB, s *etcdtest.Server) *Reader {
	t.Helper()
	r, err := Connect(t.Context(), Endpoint{URL: s.URL}, func() (revlog.Notes, error) { return revlog.Notes{}, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	return r
}

// write makes n changes of every kind.
func write(s *etcdtest.Server, r *rand.Rand, n int) {
	var leases []string
	for i := range n {
		key := fmt.Sprintf("/registry/pods/default/p%d", r.IntN(60))
		switch k := r.IntN(20); {
		case k < 14:
			s.Put(key, strings.Repeat(fmt.Sprint(i, "."), r.IntN(200)), "")
		case k < 17:
			s.Delete(key)
		case k == 17 || len(leases) == 0:
			leases = append(leases, s.Grant(600+i))
		case k == 18:
			for range 3 {
				s.Put(fmt.Sprintf("/registry/events/default/e%d", r.IntN(60)), "event", leases[len(leases)-1])
			}
		default:
			s.Revoke(leases[0])
			leases = leases[1:]
		}
	}
}

// follow brings a copy up to what a reader has, as the replication stream does.
func follow(t testing.TB, r *Reader, c *Copy) {
	t.Helper()
	ctx := t.Context()
	for {
		b, err := r.Batch(ctx, c.Revision())
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Apply(ctx, b.Rows); err != nil {
			t.Fatal(err)
		}
		if b.More {
			continue
		}
		for after, upTo := int64(0), min(b.Compact, c.Revision()); after < upTo; {
			list, done, err := r.Survivors(ctx, after, upTo, b.Compact, 7)
			if errors.Is(err, revlog.ErrCompacted) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			to := upTo
			if !done {
				to = list[len(list)-1].ID
			}
			if _, err := c.RepeatCompaction(ctx, after, to, list); err != nil {
				t.Fatal(err)
			}
			after = to
		}
		m, err := r.Marks(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if m.Compact != b.Compact {
			continue
		}
		if err := c.SetCompactionMark(ctx, m.CompactRows, m.HighestUsedID); err != nil {
			t.Fatal(err)
		}
		if err := c.Commit(ctx); err != nil {
			t.Fatal(err)
		}
		return
	}
}

// caughtUp waits until a reader has seen everything.
func caughtUp(t testing.TB, s *etcdtest.Server, r *Reader) {
	t.Helper()
	for want := s.Revision(); ; {
		m, err := r.Marks(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if m.Head >= want {
			return
		}
		select {
		case <-r.Changed():
		case <-time.After(time.Minute):
			t.Fatalf("the watch stands at revision %d, not %d", m.Head, want)
		}
	}
}

// TestFollowAndRestore copies a running etcd through writes, deletions, leases and compactions, and starts
// an etcd of another host on the copy.
func TestFollowAndRestore(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		dir := t.TempDir()
		seed := uint64(time.Now().UnixNano())
		t.Log("seed", seed)
		rnd := rand.New(rand.NewPCG(seed, 1))
		s := etcdtest.Start(t, program, filepath.Join(dir, "a"), "n1", nil)
		write(s, rnd, 150)
		s.Compact(s.Revision() - 20)
		r := connect(t, s)
		c, err := OpenCopy(filepath.Join(dir, "copy", "etcd.db"))
		if err != nil {
			t.Fatal(err)
		}
		for i := range 6 {
			write(s, rnd, 40)
			if i%2 == 1 {
				s.Compact(s.Revision() - int64(rnd.IntN(10)))
				if err := r.db.(*live).probeCompaction(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if i == 3 { // the copy was away while the master compacted
				continue
			}
			caughtUp(t, s, r)
			follow(t, r, c)
			copied, err := OpenFile(c.path)
			if err != nil {
				t.Fatal(err)
			}
			diff, err := revlog.Compare(t.Context(), copied.AnswerChecksumQuery, r.AnswerChecksumQuery, 10)
			if err != nil || !diff.Equal() || diff.Rows == 0 {
				t.Fatalf("round %d: %+v, %v", i, diff, err)
			}
		}
		want, head := s.Objects(), s.Revision()
		s.Kill()

		n := c.Notes()
		n.Cluster, n.Complete, n.Term = "home", true, 3
		if err := errors.Join(c.SetNotes(t.Context(), n), c.Commit(t.Context())); err != nil {
			t.Fatal(err)
		}
		b := filepath.Join(dir, "b")
		old := etcdtest.Start(t, program, b, "n2", nil)
		old.Put("/registry/old", "1", "")
		old.Stop()
		if kept, err := Aside(b, 4); err != nil || kept == "" {
			t.Fatal(kept, err)
		}
		if err := Install(t.Context(), c.path, b, 4); err != nil {
			t.Fatal(err)
		}
		jump, err := Bump(t.Context(), b, 4, 1000)
		if err != nil || jump.To != head+1000 {
			t.Fatal(jump, head, err)
		}
		for range 2 { // it also starts again
			s = etcdtest.Start(t, program, b, "n2", nil)
			if got := s.Objects(); got != want {
				t.Fatalf("got\n%s\nwant\n%s", got, want)
			}
			if got := s.Revision(); got != head+1000 {
				t.Fatalf("revision %d, not %d", got, head+1000)
			}
			if n, err := ReadNotes(b); err != nil || n.Installed != 4 || n.Bumped != 4 || len(n.Forks) != 1 {
				t.Fatalf("%+v, %v", n, err)
			}
			s.Kill()
		}
	})
}

// lateCommits keeps the newest changes in etcd's log alone. By default etcd writes its database every 100 ms, and on a
// busy machine that comes before the kill.
const lateCommits = "--backend-batch-interval=1h"

// TestBumpAfterKill jumps the revisions of an etcd that was killed, and so has its newest changes only in its
// log. They must all be there when it starts again, with the revisions that its clients were told.
func TestBumpAfterKill(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		dir := filepath.Join(t.TempDir(), "a")
		s := etcdtest.Start(t, program, dir, "n1", nil, lateCommits)
		rnd := rand.New(rand.NewPCG(1, 2))
		inLog := 0
		for term := uint64(2); term < 8; term++ {
			write(s, rnd, 30)
			before := s.Revision()
			s.Call("/v3/kv/compaction", map[string]any{"revision": fmt.Sprint(before), "physical": true})
			ended, lease := s.Grant(900), s.Grant(900)
			s.Revoke(ended)
			key := fmt.Sprint("/registry/chained", term)
			for i, last := int64(1), int64(0); i <= 3; i, last = i+1, before+i { // as an API server updates an object
				s.Call("/v3/kv/txn", map[string]any{
					"compare": []any{map[string]any{"key": []byte(key), "target": "MOD", "result": "EQUAL", "mod_revision": last}},
					"success": []any{map[string]any{"request_put": map[string]any{"key": []byte(key), "value": []byte{byte(i)}, "lease": lease}}}})
			}
			// etcd has these in its log, too.
			s.Refuses("/v3/kv/put", map[string]any{"key": []byte("/registry/refused"), "lease": ended})
			s.Refuses("/v3/kv/txn", map[string]any{"success": []any{
				map[string]any{"request_delete_range": map[string]any{"key": []byte(key)}},
				map[string]any{"request_put": map[string]any{"key": []byte("/registry/refused"), "lease": ended}}}})
			s.Refuses("/v3/kv/compaction", map[string]any{"revision": fmt.Sprint(before + 100)})
			want, leases, head := s.Objects(), s.Leases(), s.Revision()
			s.Kill()
			r, err := OpenMember(t.Context(), memberDir(dir))
			if err != nil {
				t.Fatal(err)
			}
			inLog += len(r.db.(*killedMember).logOnlyRows)
			jump, err := Bump(t.Context(), dir, term, 1000)
			if err != nil {
				t.Fatal(err)
			}
			if again, err := Bump(t.Context(), dir, term, 1000); err != nil || again != jump {
				t.Fatalf("%+v, then %+v, %v", jump, again, err)
			}
			s = etcdtest.Start(t, program, dir, "n1", nil, lateCommits)
			if got := s.Objects(); got != want {
				t.Fatalf("term %d: got\n%s\nwant\n%s", term, got, want)
			}
			if got := s.Leases(); !slices.Equal(got, leases) {
				t.Fatalf("term %d: the leases are %v, not %v", term, got, leases)
			}
			if got := s.Revision(); jump.From != head || got != head+1000 {
				t.Fatalf("term %d: revision %d after %d, with the jump %+v", term, got, head, jump)
			}
		}
		if inLog == 0 {
			t.Error("nothing was in a log alone")
		}
	})
}

// TestDatastore reads an etcd with certificates that runs, that was stopped, and that was killed.
func TestDatastore(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		dir := filepath.Join(t.TempDir(), "a")
		c := etcdtest.NewTLS(t)
		s := etcdtest.Start(t, program, dir, "n1", c)
		s.Put("/registry/a", "1", "")
		d := &Datastore{Dir: dir, URL: s.URL, CAFile: c.CA, CertFile: c.Cert, KeyFile: c.Key}
		r, err := d.Open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		s.Put("/registry/b", "2", "")
		caughtUp(t, s, r)
		head := s.Revision()
		s.Stop()
		select {
		case <-r.Changed():
		case <-time.After(time.Minute):
			t.Fatal("nobody was told that etcd has ended")
		}
		if r.CheckStillValid() == nil {
			t.Fatal("the reader does not know that etcd has ended")
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		r, err = d.Open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if m, err := r.Marks(t.Context()); err != nil || m.Head != head {
			t.Fatalf("%+v, %v; want revision %d", m, err, head)
		}
		if v, err := r.Value(t.Context(), "/registry/b", head); err != nil || string(v) != "2" {
			t.Fatalf("%q, %v", v, err)
		}
		s = etcdtest.Start(t, program, dir, "n1", c)
		s.Put("/registry/c", "3", "")
		head = s.Revision()
		s.Kill() // the last change is in its log alone
		if r, err = d.Open(t.Context()); err != nil {
			t.Fatal(err)
		}
		if m, err := r.Marks(t.Context()); err != nil || m.Head != head {
			t.Fatalf("%+v, %v; want revision %d", m, err, head)
		}
	})
}

// TestKilled reads what an etcd that was killed has in its log alone, and compares it with what etcd itself
// makes of that log.
func TestKilled(t *testing.T) {
	each(t, func(t *testing.T, program string) {
		dir := filepath.Join(t.TempDir(), "a")
		s := etcdtest.Start(t, program, dir, "n1", nil, lateCommits)
		seed := uint64(time.Now().UnixNano())
		t.Log("seed", seed)
		rnd := rand.New(rand.NewPCG(seed, 1))
		inLog := 0
		for round := range 8 {
			write(s, rnd, 30+rnd.IntN(60))
			lease := s.Grant(900)
			s.Call("/v3/kv/txn", map[string]any{ // as an API server updates an object
				"compare": []any{map[string]any{"key": []byte("/registry/txn"), "target": "MOD", "result": "EQUAL", "mod_revision": round % 2}},
				"success": []any{map[string]any{"request_put": map[string]any{"key": []byte("/registry/txn"), "value": []byte("made"), "lease": lease}}},
				"failure": []any{map[string]any{"request_delete_range": map[string]any{"key": []byte("/registry/pods/default/p1"), "range_end": []byte("/registry/pods/default/p3")}},
					map[string]any{"request_put": map[string]any{"key": []byte("/registry/failed"), "value": []byte{byte(round)}}}}})
			want, head := s.Objects(), s.Revision()
			s.Kill()
			r, err := OpenMember(t.Context(), memberDir(dir))
			if err != nil {
				t.Fatal(err)
			}
			inLog += len(r.db.(*killedMember).logOnlyRows)
			if m, err := r.Marks(t.Context()); err != nil || m.Head != head {
				t.Fatalf("round %d: %+v, %v; want revision %d", round, m, err, head)
			}
			if got := dump(t, r); got != want {
				t.Fatalf("round %d: got\n%s\nwant\n%s", round, got, want)
			}
			s = etcdtest.Start(t, program, dir, "n1", nil, lateCommits)
			if got := s.Objects(); got != want {
				t.Fatalf("round %d: etcd itself has\n%s\nwant\n%s", round, got, want)
			}
		}
		if inLog == 0 {
			t.Error("nothing was in a log alone")
		}
		t.Logf("%d changes were in a log alone", inLog)
	})
}

// dump returns the objects as [etcdtest.Server.Objects] does.
func dump(t testing.TB, r *Reader) string {
	t.Helper()
	m, err := r.Marks(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	list, err := r.objects(t.Context(), m.Head)
	if err != nil {
		t.Fatal(err)
	}
	list = slices.Clone(list)
	if err := r.db.fillValues(t.Context(), list, m.Head); err != nil {
		t.Fatal(err)
	}
	slices.SortFunc(list, func(a, b revlog.Row) int { return strings.Compare(a.Name, b.Name) })
	var b strings.Builder
	for _, r := range list {
		kv := map[string]any{"key": []byte(r.Name)}
		for name, v := range map[string]int64{"create_revision": r.CreateRevision.Int64, "mod_revision": r.ID, "version": r.PrevRevision.Int64, "lease": r.Lease.Int64} {
			if v != 0 {
				kv[name] = jsonInt(v).decimal()
			}
		}
		if len(r.Value) > 0 {
			kv["value"] = r.Value
		}
		line, err := json.Marshal(kv)
		if err != nil {
			t.Fatal(err)
		}
		b.Write(append(line, '\n'))
	}
	return b.String()
}
