package replica

import (
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
)

const aLease = "/registry/leases/kube-node-lease/n1"

// TestLastingRevision: the gate learns which answers have to wait for a disk.
func TestLastingRevision(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	src := newHost(t, w, "home").src
	var want int64
	for _, write := range []struct {
		key   string
		lasts bool
	}{
		{"/registry/secrets/default/a", true},
		{aLease, false},
		{"/registry/events/default/a.1", false},
		{"/registry/configmaps/leases/events", true},
		{"/registry/example.org/leases/default/a", true},
		{aLease, false},
	} {
		if w.Put(write.key, "1"); write.lasts {
			want = w.Head()
		}
		if head, lasting, err := src.Revision(t.Context()); err != nil || head != w.Head() || lasting != want {
			t.Errorf("after %s: head %d, lasting %d, error %v; want %d and %d", write.key, head, lasting, err, w.Head(), want)
		}
	}

	// What was compacted away unseen may have been anything.
	w.Put("/registry/secrets/default/a", "2")
	w.Put(aLease, "2")
	w.Compact(w.Head())
	if head, lasting, err := src.Revision(t.Context()); err != nil || lasting != head {
		t.Errorf("after a compaction: head %d, lasting %d, error %v", head, lasting, err)
	}
}

// TestStored: a standby commits a lasting write at once, and a Lease only together with one.
func TestStored(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	cfg := config(t, getter(address(newHost(t, w, "home"))))
	cfg.SyncEvery = time.Hour
	cfg.CommitsLastingWrites = func() bool { return true }
	f := NewFollower(cfg)
	run(t, f.Run)
	for range 3 {
		w.Put("/registry/secrets/default/a", "1")
		secret := w.Head()
		await(t, f, "the Secret", func(p Position) bool { return p.Stored == secret })
		w.Put(aLease, "1")
		await(t, f, "the Lease", func(p Position) bool { return p.Stored == w.Head() && p.Revision == w.Head() })
		if p := f.Position(); p.Committed != secret {
			t.Fatalf("the disk has revision %d, and the Secret is %d", p.Committed, secret)
		}
	}
}
