//go:build mutants && e2e

package kine

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// flakyCard is ext4 on a loop device whose image is on a tmpfs. While that is full, writes to new blocks fail, and the
// journal still works.
type flakyCard struct {
	t   *testing.T
	dir string
}

func newFlakyCard(t *testing.T) flakyCard {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: a loop device needs root")
	}
	c := flakyCard{t, t.TempDir()}
	t.Cleanup(func() { c.run("umount -l card after memory") })
	c.run(`mkdir memory card after; mount -t tmpfs -o size=64m none memory; truncate -s 32M memory/image
mkfs.ext4 -q -b 4096 memory/image; fallocate -l 32M memory/image; mount -o loop memory/image card; fstrim card`)
	return c
}

func (c flakyCard) run(script string) {
	c.t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = c.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// TestFailedFlush fails one flush of a real kine's WAL, and then cuts the power. Without the rewrite, which is the control,
// the next flush succeeds all the same, and both commits are lost.
func TestFailedFlush(t *testing.T) {
	for _, c := range []struct {
		name, off string
		restarts  bool
	}{{"one agent", "", false}, {"the agent restarts", "", true}, {"control", "rewrite", false}} {
		t.Run(c.name, func(t *testing.T) {
			SwitchOff(c.off)
			defer SwitchOff("")
			card := newFlakyCard(t)
			path := filepath.Join(card.dir, "card", "state.db")
			server := kinetest.Start(t, kinetest.Program(t), path)
			flusher := &Flusher{Path: path, Marker: filepath.Join(card.dir, "marker")}
			defer func() { flusher.Close() }()
			if err := flusher.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}

			card.run("sync -f card; ! cat /dev/zero >memory/filler")
			server.Put("/registry/first", strings.Repeat("x", 100_000))
			if flusher.Flush(t.Context()) == nil {
				t.Fatal("the flush has not failed")
			}
			card.run("rm memory/filler")
			if c.restarts {
				flusher.Close()
				flusher = &Flusher{Path: path, Marker: flusher.Marker}
			}
			last := server.Put("/registry/second", "2")
			if err := flusher.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}

			card.run("cp memory/image cut; mount -o loop cut after")
			head, err := Head(t.Context(), filepath.Join(card.dir, "after", "state.db"))
			if lost := head < last; err != nil || lost != (c.off != "") {
				t.Errorf("revision %d was flushed, and the disk has %d (%v)", last, head, err)
			}
		})
	}
}

// TestCommitOfReplicaSurvivesPowerCut cuts the power right after a commit. Without the flush, which is the control, that
// commit is lost.
func TestCommitOfReplicaSurvivesPowerCut(t *testing.T) {
	for _, off := range []string{"", "flush of the replica"} {
		t.Run("without "+cmp.Or(off, "nothing"), func(t *testing.T) {
			SwitchOff(off)
			defer SwitchOff("")
			card, ctx := newFlakyCard(t), t.Context()
			w := kinetest.New(t, filepath.Join(card.dir, "card", "replica.db"), false)
			w.Put("/registry/first", "1")
			w.DB.Close()
			replica, err := OpenCopy(ctx, w.Path)
			if err != nil {
				t.Fatal(err)
			}
			defer replica.Close(ctx)
			commit := func(term uint64) {
				if err := errors.Join(replica.SetNotes(ctx, revlog.Notes{Term: term, Complete: true}), replica.Commit(ctx)); err != nil {
					t.Fatal(err)
				}
			}
			commit(1)
			card.run("sync -f card")
			commit(2)

			card.run("cp memory/image cut; mount -o loop cut after")
			after, err := OpenCopy(ctx, filepath.Join(card.dir, "after", "replica.db"))
			if err != nil {
				t.Fatal(err)
			}
			defer after.Close(ctx)
			if term := after.Notes().Term; (term != 2) != (off != "") {
				t.Errorf("term 2 was committed, and the disk has %d", term)
			}
		})
	}
}
