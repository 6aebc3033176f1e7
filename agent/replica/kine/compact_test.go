package kine

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// withBacklog returns a datastore in dir with so many uncompacted rows.
func withBacklog(t *testing.T, dir string, rows int) *kinetest.Writer {
	w := kinetest.New(t, filepath.Join(dir, "state.db"), false)
	w.Churn(rand.New(rand.NewPCG(1, 2)), rows)
	return w
}

// checkClean checks that a datastore has these objects, and nothing below its mark that kine would have deleted.
func checkClean(t *testing.T, path, objects string) {
	t.Helper()
	if n := kinetest.Leftovers(t, path); n > 0 {
		t.Fatalf("%d obsolete rows are below the mark", n)
	}
	if got := kinetest.Objects(t, path); got != objects {
		t.Fatalf("the objects differ:\n%s", kinetest.Diff(got+"\n", objects+"\n"))
	}
}

// outOfTime has used up its time, and does not end. A jump then does one step in each call.
type outOfTime struct{ context.Context }

func (outOfTime) Deadline() (time.Time, bool) { return time.Now(), true }

// TestJumpInSteps stops a jump after each transaction, which are the states that a power cut can leave.
func TestJumpInSteps(t *testing.T) {
	for _, inherited := range []bool{false, true} {
		w := withBacklog(t, t.TempDir(), 3*stepRows)
		if inherited {
			w.JumpAsRelease7(2)
		}
		w.Put("/registry/last", "1")
		w.Delete("/registry/last")
		head := w.Head()
		objects := kinetest.Objects(t, w.Path)
		noError(t, w.DB.Close())
		steps := 0
		for ; ; steps++ {
			before := kinetest.Leftovers(t, w.Path)
			b, err := Bump(outOfTime{t.Context()}, w.Path, 3, Gap)
			if !errors.Is(err, ErrUnfinished) {
				noError(t, errors.Join(err, b.Uncompacted))
				break
			}
			now, err := Head(t.Context(), w.Path)
			if err != nil || now != head || kinetest.Leftovers(t, w.Path) > before || kinetest.Objects(t, w.Path) != objects {
				t.Fatalf("step %d has changed the objects or the revision (%d, was %d), or left rows behind: %v", steps, now, head, err)
			}
		}
		checkClean(t, w.Path, objects)
		if steps < 2 {
			t.Errorf("the jump was stopped only %d times", steps)
		}
	}
}

// TestJumpDespiteDamage: rows that cannot be deleted neither stop the only copy, nor get below the mark.
func TestJumpDespiteDamage(t *testing.T) {
	w := withBacklog(t, t.TempDir(), 200)
	page := w.Int(`SELECT pageno FROM dbstat WHERE name = 'kine' AND pagetype = 'leaf' LIMIT 1 OFFSET 3`)
	noError(t, w.DB.Close())
	file, err := os.OpenFile(w.Path, os.O_WRONLY, 0)
	noError(t, err)
	_, err = file.WriteAt(make([]byte, 4096), (page-1)*4096)
	noError(t, errors.Join(err, file.Close()))
	b, err := BumpAfterPowerCut(t.Context(), w.Path, 1, "later")
	noError(t, err)
	marks, err := mustReader(t, w.Path).Marks(t.Context())
	if err != nil || !IsCorrupt(b.Uncompacted) || marks.Head != b.To || marks.Compact != 0 {
		t.Errorf("the jump %+v left %+v, %v", b, marks, err)
	}
}

// TestRepair has each kind of leftover, and lets kine compact afterwards.
func TestRepair(t *testing.T) {
	w := withBacklog(t, t.TempDir(), maxRowsPerScan+100)
	keys := []string{"/registry/deleted", "/registry/again", "/registry/updated", "/registry/untouched"}
	for _, key := range append(keys, keys...) {
		w.Put(key, "old")
	}
	w.JumpAsRelease7(2)
	w.Delete("/registry/again")
	w.Compact(w.Put("/registry/again", "new") - 1) // its leftover is now the only row below the mark
	w.Delete("/registry/deleted")
	update := w.Put("/registry/updated", "new")
	objects := kinetest.Objects(t, w.Path)

	r := mustReader(t, w.Path)
	_, err := r.Repair(t.Context())
	noError(t, err)
	if kinetest.OldVersions(t, w.Path) > 0 || kinetest.Objects(t, w.Path) != objects {
		t.Error("the repair has left old versions, or changed the objects")
	}
	if _, found, err := r.Newest(t.Context(), "/registry/updated", update-1); !found {
		t.Errorf("the history above the mark lacks a version: %v", err)
	}
	n, err := r.Repair(t.Context())
	if n != 0 || err != nil {
		t.Errorf("the second repair deleted %d rows: %v", n, err)
	}

	for _, key := range keys {
		w.Delete(key)
	}
	w.Put("/registry/last", "1")
	objects = kinetest.Objects(t, w.Path)
	w.Compact(w.Head())
	if kinetest.OldVersions(t, w.Path) > 0 || kinetest.Objects(t, w.Path) != objects {
		t.Error("kine's compaction has left old versions, or brought an object back")
	}

	noError(t, errors.Join(w.DB.Close(), r.Close()))
	b, err := Bump(t.Context(), w.Path, 3, Gap)
	noError(t, errors.Join(err, b.Uncompacted))
	checkClean(t, w.Path, objects)
}

// TestRepairKeepsNewestRows: kine creates a deleted key again in several transactions. The write fails if the key's
// tombstone vanishes between them.
func TestRepairKeepsNewestRows(t *testing.T) {
	w := withBacklog(t, t.TempDir(), 100)
	w.Put("/registry/deleted", "old")
	w.Delete("/registry/deleted")
	w.JumpAsRelease7(2)
	const newestRows = `SELECT sum(id) FROM (SELECT max(id) AS id FROM kine GROUP BY name)`
	before := w.Int(newestRows)
	_, err := mustReader(t, w.Path).Repair(t.Context())
	noError(t, err)
	if w.Int(newestRows) != before {
		t.Error("the repair has deleted the newest row of a key")
	}
	if n := kinetest.OldVersions(t, w.Path); n > 0 {
		t.Errorf("%d old versions are left", n)
	}
}

// TestSearchReadsOnlyIndexes: each promotion and each start of a master's agent search for leftovers, on a slow card.
func TestSearchReadsOnlyIndexes(t *testing.T) {
	w := withBacklog(t, t.TempDir(), 10)
	for query, want := range map[string]string{leftoverQuery: "SEARCH k USING COVERING INDEX", tombstoneQuery: "COVERING INDEX"} {
		rows, err := w.DB.Query("EXPLAIN QUERY PLAN "+query, 1, 1, 1, 1)
		noError(t, err)
		plan := ""
		for rows.Next() {
			var step string
			noError(t, rows.Scan(new(int), new(int), new(int), &step))
			plan += step + "\n"
		}
		if !strings.Contains(plan, want) || strings.Contains(plan, "B-TREE") {
			t.Errorf("%s\n%s", query, plan)
		}
	}
}

// TestCompactedCopyFindsHoles: a replica may lack the rows that it has compacted itself, and no others.
func TestCompactedCopyFindsHoles(t *testing.T) {
	ctx := t.Context()
	w := withBacklog(t, t.TempDir(), keptRevisions+2*stepRows)
	r := mustReader(t, w.Path)
	c, err := OpenCopy(ctx, filepath.Join(t.TempDir(), "state.db"))
	noError(t, err)
	defer c.Close(ctx)
	pull(t, r, c)
	noError(t, errors.Join(c.CreateMissingIndexes(ctx), c.SetNotes(ctx, revlog.Notes{Complete: true}), c.Commit(ctx)))
	for c.CompactionDue() {
		noError(t, c.Compact(ctx))
	}
	checkClean(t, c.path, kinetest.Objects(t, w.Path))

	w.Compact(stepRows)
	list, _, err := r.Survivors(ctx, 0, stepRows, stepRows, 100)
	noError(t, err)
	_, err = c.RepeatCompaction(ctx, 0, stepRows, list)
	noError(t, errors.Join(err, c.SetCompactionMark(ctx, []revlog.CompactRow{{ID: 1, Revision: stepRows}}, 0), c.Commit(ctx)))
	direct := kinetest.New(t, c.path, false)
	if mark := direct.Int(`SELECT prev_revision FROM kine WHERE id = 1`); mark != 2*stepRows {
		t.Errorf("the replica's mark is at %d", mark)
	}
	if n := direct.Int(`SELECT count(*) FROM `+compactedTable+` WHERE id <= ?`, stepRows); n == 0 || n > int64(len(list)) {
		t.Errorf("the replica remembers %d ids, for %d survivors", n, len(list))
	}
	direct.Exec(`DELETE FROM kine WHERE name = '/registry/health'`)
	if _, err = c.RepeatCompaction(ctx, 0, stepRows, list); !errors.Is(err, revlog.ErrMismatch) {
		t.Errorf("a missing object went unnoticed: %v", err)
	}
}
