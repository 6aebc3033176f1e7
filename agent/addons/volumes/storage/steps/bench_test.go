//go:build e2e && bench

package steps

import (
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/test/scratch"
)

// newMeteredPair gives the second host an ext4 of its own. written returns what its block device has got so far.
func newMeteredPair(t *testing.T) (p *pair, written func() int64) {
	p = newPair(t, scratch.OnDisk)
	root := p.second.Root
	device := p.sh(p.on, fmt.Sprintf(`mkdir %s; truncate -s 12G %[1]s.img; mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 %[1]s.img
		mount -o loop %[1]s.img %[1]s; basename $(findmnt -no SOURCE %[1]s)`, root))
	t.Cleanup(func() { p.sh(p.on, "umount "+root) })
	return p, func() int64 {
		ok(t, mirror.SyncFileSystem(root))
		sectors, err := strconv.ParseInt(strings.Fields(p.sh(p.on, "cat /sys/block/"+device+"/stat"))[6], 10, 64)
		ok(t, err)
		return sectors * 512
	}
}

func (p *pair) measureCopy(what string, written func() int64, pods ...string) {
	before, begin := written(), time.Now()
	c, err := p.copy(pods...)
	ok(p.T, err)
	bytes := float64(written() - before)
	p.Logf("%s: %.1f MB written, %.2f %% of %d MB; a pause of %.2f s; %.1f s in all",
		what, bytes/1e6, 100*bytes/float64(c.Size), c.Size/1e6, c.Pause.Seconds(), time.Since(begin).Seconds())
}

// TestBenchCopyDatabase changes every hundredth page of a 2 GB SQLite, and copies it while rows are inserted.
func TestBenchCopyDatabase(t *testing.T) {
	p, written := newMeteredPair(t)
	exec := func(statements string) {
		db, err := sql.Open("sqlite", p.on.Root+"/a/data/bank.db")
		ok(t, err)
		defer db.Close()
		_, err = db.Exec(statements)
		ok(t, err)
	}
	exec(`PRAGMA journal_mode = OFF; CREATE TABLE rows (id INTEGER PRIMARY KEY, text);
		WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < 500000) INSERT INTO rows SELECT i, zeroblob(4000) FROM n`)
	p.measureCopy("the first copy", written)
	for _, mode := range []string{"DELETE", "WAL"} {
		t.Run(mode, func(inner *testing.T) {
			p.T = inner
			defer func() { p.T = t }()
			exec(`PRAGMA journal_mode = ` + mode + `; UPDATE rows SET text = randomblob(4000) WHERE id % 100 = 0`)
			p.measureCopy("1 % changed", written, p.startPod("logger"))
		})
	}
}

func TestBenchCopyManyFiles(t *testing.T) {
	p, written := newMeteredPair(t)
	p.sh(p.on, "cd data; for i in $(seq 500); do mkdir $i; seq 1000 | split -l 1 -a 3 - $i/; done")
	p.measureCopy("the first copy of 500,000 files", written)
	p.sh(p.on, "cd data; for i in $(seq 100); do echo changed >$i/aaa; done")
	p.measureCopy("100 of them changed", written)
}
