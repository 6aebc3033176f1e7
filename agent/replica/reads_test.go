//go:build e2e

package replica

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// loopCard is a file system on a loop device, which counts its requests.
type loopCard struct{ dir, stat string }

func newLoopCard(t *testing.T, mb int) loopCard {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: a loop device needs root")
	}
	const script = `mkdir card; mkfs.ext4 -q -b 4096 card.img "$0"M >&2; mount -o loop card.img card; findmnt -n -o SOURCE "$PWD/card"`
	cmd := exec.Command("sh", "-ec", script, fmt.Sprint(mb))
	cmd.Dir = t.TempDir()
	device, err := cmd.Output()
	noError(t, err)
	card := loopCard{cmd.Dir + "/card", "/sys/block/" + filepath.Base(strings.TrimSpace(string(device))) + "/stat"}
	t.Cleanup(func() { noError(t, unix.Unmount(card.dir, unix.MNT_DETACH)) })
	return card
}

func (c loopCard) counters(t *testing.T) (requests, bytes int64) {
	text, err := os.ReadFile(c.stat)
	noError(t, err)
	var merged, sectors int64
	_, err = fmt.Sscan(string(text), &requests, &merged, &sectors)
	noError(t, err)
	return requests, sectors * 512
}

// checkReads runs a check on a file that is not in the cache. A card of class A1 has its full speed from 17 kB a request.
func (c loopCard) checkReads(t *testing.T, name, path string, check func() error) {
	f, err := os.Open(path)
	noError(t, err)
	noError(t, f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
	requestsBefore, bytesBefore := c.counters(t)
	noError(t, check())
	requests, bytes := c.counters(t)
	requests -= requestsBefore
	bytes -= bytesBefore
	t.Logf("%s: %d requests for %d MB", name, requests, bytes>>20)
	if requests == 0 || bytes/requests < 32<<10 {
		t.Errorf("%s reads in small pieces", name)
	}
}

func TestChecksReadInLargeRequests(t *testing.T) {
	const rows = 4000
	ctx := t.Context()
	card := newLoopCard(t, 128)

	path := filepath.Join(card.dir, "state.db")
	w := kinetest.New(t, path, false)
	w.Exec(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < ?)
		INSERT INTO kine(name, created, deleted, create_revision, prev_revision, lease, value)
		SELECT '/registry/' || i, 1, 0, 0, 0, 0, randomblob(1000 + i % 6 * 1000) FROM n`, rows)
	noError(t, w.DB.Close())
	card.checkReads(t, "kine at a boot", path, func() error { return kine.FindDamage(ctx, path, true) })
	card.checkReads(t, "kine at a takeover", path, func() error {
		_, err := kine.Verify(ctx, path, false)
		return err
	})
	card.checkReads(t, "kine at a standby's start", path, func() error {
		c, err := kine.OpenCopy(ctx, path)
		if err != nil {
			return err
		}
		return errors.Join(c.Check(ctx), c.Close(ctx))
	})

	path = etcd.Database(card.dir)
	c, err := etcd.OpenCopy(path)
	noError(t, err)
	for i := range int64(rows) {
		noError(t, c.Apply(ctx, []revlog.Row{{ID: i + 2, Name: fmt.Sprint("/registry/", i), Value: []byte(strings.Repeat("x", 3500))}}))
		if i%1000 == 999 {
			noError(t, c.Commit(ctx))
		}
	}
	card.checkReads(t, "etcd at a boot", path, func() error { return etcd.FindDamage(ctx, card.dir) })
	card.checkReads(t, "etcd at a takeover", path, func() error {
		_, err := etcd.Verify(ctx, path, false)
		return err
	})
	card.checkReads(t, "etcd at a standby's start", path, func() error { return c.Check(ctx) })
}
