//go:build e2e && bench

package steps

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"os"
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

// TestBenchCopyEveryMinute measures what three hours of copies write to the card of a host that stands by.
func TestBenchCopyEveryMinute(t *testing.T) {
	for _, pages := range []int{1, 200} {
		p, written := newMeteredPair(t)
		content := make([]byte, 20<<20)
		random := rand.NewChaCha8([32]byte{})
		random.Read(content)
		db := p.on.Root + "/a/data/db"
		ok(t, os.WriteFile(db, content, 0o600))
		f, err := os.OpenFile(db, os.O_WRONLY, 0)
		ok(t, err)
		defer f.Close()
		var before int64
		for minute := range 240 {
			if minute == 60 { // By now each copy also thins the history.
				before = written()
			}
			for range pages {
				random.Read(content[:4096])
				_, err := f.WriteAt(content[:4096], int64(random.Uint64()%5120)*4096)
				ok(t, err)
			}
			ticket, c, err := p.fetch()
			ok(t, err)
			c.At, c.Transient = time.Unix(int64(60*minute), 0), true
			ok(t, p.do(p.second, Keep, Args{Ticket: ticket, Copy: &c, StageForFailover: true}, nil))
			written() // A card is flushed before the next minute.
		}
		t.Logf("%d changed pages a minute: %d kB written for each copy", pages, (written()-before)/180/1000)
	}
}
