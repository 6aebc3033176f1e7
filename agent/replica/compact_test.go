package replica

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/replica/kept"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/util/wait"
)

// poll waits for a state of a file, of which no channel tells.
func poll(t *testing.T, what string, reached func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for !reached() {
		if !wait.For(ctx, 20*time.Millisecond) {
			t.Fatalf("waiting for %s: %v", what, ctx.Err())
		}
	}
}

// TestReplicaCompactsAhead: the replica drops a backlog, and still counts as equal while the master catches up.
func TestReplicaCompactsAhead(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Churn(random, 1500)
	cfg := config(t, getter(address(newHost(t, w, "home"))))
	for round := range int64(3) {
		f := NewFollower(cfg)
		stop := run(t, f.Run)
		w.Churn(random, 600)
		await(t, f, "the head", fresh(w))
		poll(t, "the compaction of the replica", func() bool {
			info, err := kine.Verify(t.Context(), f.CopyPath(), false)
			return err == nil && w.Head()-info.Compact < 1500
		})
		if c, err := f.Compare(t.Context(), 10); err != nil || !c.Equal() {
			t.Fatalf("%+v, %v", c, err)
		}
		_, err := f.Prove(t.Context(), 0, w.Head())
		noError(t, err)
		stop()
		if aside, err := kept.List(f.CopyPath()); len(aside) > 0 || err != nil {
			t.Fatalf("the replica was set aside: %v, %v", aside, err)
		}
		w.Compact(300 * (round + 1))
	}
	w.Compact(w.Head() - 1)
	equal(t, NewFollower(cfg), w)
}

// TestFailedCompaction: a replica that cannot compact itself goes on following, and loses no row.
func TestFailedCompaction(t *testing.T) {
	t.Parallel()
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	cfg := config(t, getter(address(newHost(t, w, "home"))))
	f := NewFollower(cfg)
	equal(t, f, w)
	replica := kinetest.New(t, f.CopyPath(), false)
	replica.Exec(`CREATE TABLE relevo_compacted (id INTEGER PRIMARY KEY, surplus)`) // each step fails on it
	cfg.SyncEvery = time.Hour
	f = NewFollower(cfg)
	stop := run(t, f.Run)
	w.Churn(rand.New(rand.NewPCG(1, 2)), 2200)
	await(t, f, "the attempt", func(p Position) bool { return p.Committed >= 1500 })
	w.Put("/registry/last", "1")
	await(t, f, "the head", fresh(w))
	stop()
	if diff := kinetest.Diff(kinetest.Dump(t, f.CopyPath()), kinetest.Dump(t, w.Path)); diff != "" {
		t.Fatal(diff)
	}
}

// TestRepairOnFullDisk: a repair that has no room says so, and continues when there is some.
func TestRepairOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	smallDisk(t, dir)
	w := kinetest.New(t, filepath.Join(dir, "state.db"), false)
	w.Churn(rand.New(rand.NewPCG(1, 2)), 100)
	w.JumpAsRelease7(1)
	source := newHost(t, w, "home").src
	poll(t, "the refusal", func() bool { return source.RepairErr() != nil })
	noError(t, unix.Mount("small", dir, "tmpfs", unix.MS_REMOUNT, "size=100m"))
	poll(t, "the repair", func() bool { return source.RepairErr() == nil })
	if n := kinetest.OldVersions(t, w.Path); n > 0 {
		t.Errorf("%d rows are left", n)
	}
}

// TestRepairReachesReplica: a master that keeps running removes its leftovers, and so does its standby.
func TestRepairReachesReplica(t *testing.T) {
	t.Parallel()
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	w.Churn(rand.New(rand.NewPCG(1, 2)), 1200)
	w.JumpAsRelease7(1)
	objects := kinetest.Objects(t, w.Path)
	w.Exec("BEGIN IMMEDIATE") // the repair waits until the replica has the leftovers
	f := NewFollower(config(t, getter(address(newHost(t, w, "home")))))
	run(t, f.Run)
	await(t, f, "the head", fresh(w))
	if kinetest.OldVersions(t, f.CopyPath()) == 0 {
		t.Fatal("the replica has no leftovers")
	}
	w.Exec("COMMIT")
	for _, path := range []string{w.Path, f.CopyPath()} {
		poll(t, "the repair of "+path, func() bool { return kinetest.OldVersions(t, path) == 0 })
		if got := kinetest.Objects(t, path); got != objects {
			t.Errorf("%s has\n%s\nwant\n%s", path, got, objects)
		}
	}
}
