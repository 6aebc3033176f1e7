//go:build e2e

package replica

import (
	"bytes"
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

// eachReal runs a test with kine and with each etcd.
func eachReal(t *testing.T, f func(t *testing.T, copies Copies, start starter)) {
	t.Run("kine", func(t *testing.T) { f(t, KineCopies{}, startKine(t)) })
	for _, program := range etcdtest.Programs(t) {
		t.Run("etcd", func(t *testing.T) { f(t, EtcdCopies{}, startEtcd(t, program)) })
	}
}

// putObjects writes values from a fraction of a page to several pages.
func (m realMaster) putObjects() {
	for i := range 30 {
		m.put(fmt.Sprint("/registry/configmaps/default/c", i), `{"data":"`+strings.Repeat("x", 13*i*i)+`"}`)
	}
}

// TestJournalReal promotes a standby whose agent was killed after its master.
func TestJournalReal(t *testing.T) {
	eachReal(t, func(t *testing.T, copies Copies, start starter) {
		m := start(t.TempDir(), "", 1)
		m.put("/registry/configmaps/default/first", "1")
		cfg := journaled(t, m.own)
		cfg.Copies = copies
		f := NewFollower(cfg)
		run(t, f.Run)
		awaitConfirmed(t, f, m.own)
		m.putObjects()
		awaitConfirmed(t, f, m.own)
		was, want, next := f.Position(), m.objects(), killed(t, f)
		m.kill()
		if p := restart(t, next); p.Run != was.Run || was.Committed >= was.Confirmed {
			t.Errorf("%+v, before %+v", p, was)
		}
		if got := start(t.TempDir(), filepath.Join(next.Dir, copies.File()), 2).objects(); got != want {
			t.Errorf("got\n%.2000s\nwant\n%.2000s", got, want)
		}
	})
}

// content returns the checksum of all rows.
func content(t *testing.T, d Datastore) string {
	r, err := d.Open(t.Context())
	if err != nil {
		return err.Error()
	}
	defer r.Close()
	m, _ := r.Marks(t.Context())
	return fmt.Sprint(r.AnswerChecksumQuery(t.Context(), revlog.Query{At: m.Compact, UpTo: m.Head, Parts: 1}))
}

// TestEachPageOfTheDatastore: zeros over a page are found, or change no row.
func TestEachPageOfTheDatastore(t *testing.T) {
	eachReal(t, func(t *testing.T, _ Copies, start starter) {
		m := start(t.TempDir(), "", 1)
		m.putObjects()
		if err := m.own.FindDamage(t.Context(), false); IsDamaged(err) {
			t.Fatalf("while it runs: %v", err)
		}
		m.flush()
		path, want := m.own.File(), content(t, m.own)
		whole, err := os.ReadFile(path)
		noError(t, err, m.own.FindDamage(t.Context(), true))
		found, pages := 0, len(bytes.TrimRight(whole, "\x00"))/pageBytes
		for page := range pages {
			noError(t, os.WriteFile(path, whole, 0o600), zeroPage(path, page))
			if err := m.own.FindDamage(t.Context(), true); IsDamaged(err) {
				found++
			} else if got := content(t, m.own); got != want {
				t.Errorf("page %d: the check finds %v, and the rows are %s", page, err, got)
			}
			if d, ok := m.own.(Etcd); ok {
				_, _ = etcd.Bump(t.Context(), d.Dir, 2, kine.Gap) // it must not end the process
			}
		}
		if t.Logf("%d of %d pages are found", found, pages); found < pages/2 {
			t.Error("the file hardly has data")
		}
		noError(t, os.Truncate(path, 0))
		if err := m.own.FindDamage(t.Context(), true); !IsDamaged(err) {
			t.Errorf("emptied: %v", err)
		}
	})
}

// TestEachPageOfTheReplica: a standby that starts with zeros over a page ends up with the master's rows.
func TestEachPageOfTheReplica(t *testing.T) {
	eachReal(t, func(t *testing.T, copies Copies, start starter) {
		m := start(t.TempDir(), "", 1)
		m.putObjects()
		cfg := journaled(t, m.own)
		cfg.Copies = copies
		follow := func(page int) {
			f := NewFollower(cfg)
			defer run(t, f.Run)()
			awaitConfirmed(t, f, m.own)
			if c, err := f.Compare(t.Context(), 1); err != nil || !c.Equal() || c.Rows < 30 {
				t.Fatalf("page %d: %+v, %v", page, c, err)
			}
		}
		follow(-1)
		m.put("/registry/later", "1")
		path := filepath.Join(cfg.Dir, copies.File())
		whole, err := os.ReadFile(path)
		noError(t, err)
		for page := range (len(bytes.TrimRight(whole, "\x00")) + pageBytes - 1) / pageBytes {
			noError(t, os.WriteFile(path, whole, 0o600), zeroPage(path, page))
			follow(page)
		}
	})
}
