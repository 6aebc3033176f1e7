package quorum

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// obstruct puts a directory in the place of a spare file, which makes writing fail for root as well.
func obstruct(spare string) error { return errors.Join(os.RemoveAll(spare), os.Mkdir(spare, 0o700)) }

// TestDiskRefuses: a voter whose disk takes no write elects nobody and goes on running. It votes again when
// the disk does.
func TestDiskRefuses(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.dir = dir
		first := c.form(3, 0)
		c.apply(first, grant(1, "n1"))
		c.agreed(1)
		bad := filepath.Join(c.nodes["n3"].cfg.Dir, ballotSpare)
		refuse := func() {
			synctest.Wait()
			if err := obstruct(bad); err != nil {
				t.Fatal(err)
			}
		}
		refuse()
		term := first.RaftTerm()
		c.kill("n1")
		time.Sleep(5 * time.Minute)
		for _, name := range []string{"n2", "n3"} {
			if n := c.nodes[name]; n.IsLeader() || n.Leader() != "" {
				t.Errorf("%s takes %q for the arbiter", name, n.Leader())
			}
		}
		if now := c.nodes["n2"].RaftTerm(); now > term+3 {
			t.Errorf("n2 has stood for election %d times, and each one wears its card", now-term)
		}
		if err := os.Remove(bad); err != nil {
			t.Fatal(err)
		}
		next := c.arbiter("n2", "n3")
		c.apply(next, grant(2, "n2"))
		c.agreed(2)
		refuse()
		c.start("n1", false)
		c.kill(next.cfg.Node)
		time.Sleep(time.Minute)
		c.stopAll() // also a node that waits for its disk
	})
}

// TestJournalMends: after a failed write the log is written anew as soon as that is possible, with all that
// was acknowledged.
func TestJournalMends(t *testing.T) {
	dir := t.TempDir()
	b, err := openBallot(dir, "n1", "home", func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	j, err := openJournal(dir, b)
	if err != nil {
		t.Fatal(err)
	}
	if err := j.StoreLog(entry(1)); err != nil {
		t.Fatal(err)
	}
	j.file.Close() // every write fails, and cutting off its beginning too
	spare := filepath.Join(dir, journalSpare)
	if err := obstruct(spare); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := j.StoreLog(entry(2)); err == nil {
			t.Error("an entry that the disk refused was acknowledged")
		}
	}
	if err := os.Remove(spare); err != nil {
		t.Fatal(err)
	}
	if err := j.StoreLog(entry(2)); err != nil {
		t.Errorf("the disk is well again: %v", err)
	}
	if err := j.Close(); err != nil {
		t.Error(err)
	}
	if err := j.StoreLog(entry(3)); err == nil {
		t.Error("a closed log takes an entry")
	}
	again, err := openJournal(dir, b)
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if last, _ := again.LastIndex(); last != 2 {
		t.Errorf("the log on the disk reaches to %d", last)
	}
}
